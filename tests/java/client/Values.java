import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonNull;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.io.IOException;
import java.lang.reflect.Array;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.net.URI;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.io.Text;

/** Converts between JSON and Java objects, by the rules in tests/harness/java.rs. */
final class Values {
  /** Objects that are nested deeper become strings. */
  private static final int DEPTH = 2;
  private static final List<Class<?>> TEXTUAL =
      List.of(String.class, Enum.class, Path.class, URI.class, Text.class, FsPermission.class, AclEntry.class);
  private static final List<Object> KEPT = new ArrayList<>();

  /** Returns a handle for an object. */
  static synchronized JsonObject keep(Object object) {
    var handle = new JsonObject();
    handle.addProperty("$handle", KEPT.size());
    KEPT.add(object);
    return handle;
  }

  private static synchronized Object kept(JsonElement index) {
    return KEPT.get(index.getAsInt());
  }

  /** Throws IllegalArgumentException or ClassCastException if the value does not fit the type. */
  static Object decode(JsonElement value, Type generic) {
    Type raw = generic instanceof ParameterizedType it ? it.getRawType() : generic;
    Class<?> type = raw instanceof Class<?> it ? it : Object.class;
    if (value.isJsonNull() && !type.isPrimitive()) return null;
    if (value instanceof JsonObject object) {
      if (object.has("$handle")) return type.cast(kept(object.get("$handle")));
      if (object.has("$bytes")) return type.cast(Base64.getDecoder().decode(object.get("$bytes").getAsString()));
      var map = new TreeMap<String, String>();
      object.asMap().forEach((key, item) -> map.put(key, item.getAsString()));
      return type.cast(map);
    }
    if (value instanceof JsonArray items) {
      if (!type.isArray()) {
        Type element = generic instanceof ParameterizedType it ? it.getActualTypeArguments()[0] : Object.class;
        return type.cast(new ArrayList<>(items.asList().stream().map(item -> decode(item, element)).toList()));
      }
      Object array = Array.newInstance(type.getComponentType(), items.size());
      for (int i = 0; i < items.size(); i++) {
        Array.set(array, i, decode(items.get(i), type.getComponentType()));
      }
      return array;
    }
    return decodePrimitive((JsonPrimitive) value, type);
  }

  @SuppressWarnings({"unchecked", "rawtypes"})
  private static Object decodePrimitive(JsonPrimitive value, Class<?> type) {
    if (value.isBoolean()) {
      return (type == boolean.class ? Boolean.class : type).cast(value.getAsBoolean());
    }
    if (value.isNumber()) {
      if (type == short.class) return value.getAsShort();
      if (type == int.class || type == Integer.class) return value.getAsInt();
      if (type == FsPermission.class) return new FsPermission(value.getAsShort());
      return (type == long.class ? Long.class : type).cast(value.getAsLong());
    }
    String text = value.getAsString();
    if (type == Path.class) return new Path(text);
    if (type == URI.class) return URI.create(text);
    if (type == Text.class) return new Text(text);
    if (type == AclEntry.class) return AclEntry.parseAclEntry(text, text.matches(".*:[r-][w-][x-]"));
    if (type.isEnum()) return Enum.valueOf((Class) type, text);
    return type.cast(text);
  }

  static JsonElement encode(Object value) throws InvocationTargetException {
    try {
      return encode(value, DEPTH);
    } catch (IOException fromIterator) {
      throw new InvocationTargetException(fromIterator);
    }
  }

  private static JsonElement encode(Object value, int depth) throws IOException {
    if (value == null) return JsonNull.INSTANCE;
    if (value instanceof Boolean it) return new JsonPrimitive(it);
    if (value instanceof Number it) return new JsonPrimitive(it);
    if (value instanceof byte[] it) return new JsonPrimitive(Base64.getEncoder().encodeToString(it));
    var items = new JsonArray();
    if (value.getClass().isArray()) {
      for (int i = 0; i < Array.getLength(value); i++) items.add(encode(Array.get(value, i), depth));
    } else if (value instanceof java.util.Collection<?> it) {
      for (Object item : it) items.add(encode(item, depth));
    } else if (value instanceof java.util.Iterator<?> it) {
      while (it.hasNext()) items.add(encode(it.next(), depth));
    } else if (value instanceof RemoteIterator<?> it) {
      while (it.hasNext()) items.add(encode(it.next(), depth));
    } else {
      return encodeObject(value, depth);
    }
    return items;
  }

  private static JsonElement encodeObject(Object value, int depth) throws IOException {
    var fields = new JsonObject();
    if (value instanceof Map<?, ?> map) {
      for (var entry : map.entrySet()) fields.add(entry.getKey().toString(), encode(entry.getValue(), depth));
      return fields;
    }
    if (depth == 0 || TEXTUAL.stream().anyMatch(type -> type.isInstance(value))) {
      return new JsonPrimitive(value.toString());
    }
    for (Method getter : value.getClass().getMethods()) {
      String name = getter.getName();
      int prefix = name.startsWith("get") ? 3 : name.startsWith("is") ? 2 : name.length();
      if (prefix == name.length() || name.equals("getClass") || getter.getParameterCount() > 0
          || Modifier.isStatic(getter.getModifiers()) || !getter.trySetAccessible()) {
        continue;
      }
      try {
        String key = Character.toLowerCase(name.charAt(prefix)) + name.substring(prefix + 1);
        // FileStatus has both isSymlink and getSymlink.
        if (prefix == 3 || !fields.has(key)) fields.add(key, encode(getter.invoke(value), depth - 1));
      } catch (ReflectiveOperationException inapplicable) {
        // For example, getSymlink of a file.
      }
    }
    return fields;
  }
}
