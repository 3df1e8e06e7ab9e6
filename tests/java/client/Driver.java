import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.lang.reflect.Constructor;
import java.lang.reflect.Executable;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.security.PrivilegedAction;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.Executors;
import org.apache.hadoop.security.UserGroupInformation;

/**
 * Calls Java methods for tests/harness/java.rs. Each line of stdin is a request in JSON, and each line of stdout a reply.
 * Requests run concurrently.
 */
public final class Driver {
  public static void main(String[] arguments) throws Exception {
    var replies = System.out;
    System.setOut(System.err);
    var requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    var threads = Executors.newCachedThreadPool();
    for (String line; (line = requests.readLine()) != null; ) {
      JsonObject request = JsonParser.parseString(line).getAsJsonObject();
      var user = (UserGroupInformation) Values.decode(request.get("user"), UserGroupInformation.class);
      PrivilegedAction<JsonObject> action = () -> reply(request);
      threads.execute(() -> replies.println(user == null ? action.run() : user.doAs(action)));
    }
    Runtime.getRuntime().halt(0);
  }

  private static JsonObject reply(JsonObject request) {
    var reply = new JsonObject();
    reply.add("id", request.get("id"));
    try {
      Object result = call(request.get("target"), request.get("method").getAsString(), request.getAsJsonArray("args"));
      reply.add("value", request.get("keep").getAsBoolean() ? Values.keep(result) : Values.encode(result));
    } catch (InvocationTargetException thrown) {
      reply.addProperty("class", thrown.getCause().getClass().getSimpleName());
      reply.addProperty("message", thrown.getCause().getMessage());
      reply.addProperty("trace", trace(thrown.getCause()));
    } catch (Throwable misuse) {
      reply.addProperty("misuse", trace(misuse));
    }
    return reply;
  }

  /** Calls the first overload that accepts the arguments. The target is a handle, or the name of a class. */
  private static Object call(JsonElement target, String name, JsonArray arguments) throws Exception {
    Object object = target.isJsonObject() ? Values.decode(target, Object.class) : null;
    Class<?> type = target.isJsonObject() ? object.getClass() : Class.forName(target.getAsString());
    List<Executable> overloads = name.equals("new") ? new ArrayList<>(List.of(type.getConstructors())) : methods(type, name);
    overloads.sort(Comparator.comparing(Executable::toString));
    for (Executable overload : overloads) {
      if (overload.getParameterCount() != arguments.size() || !overload.trySetAccessible()) {
        continue;
      }
      var values = new Object[arguments.size()];
      try {
        for (int i = 0; i < values.length; i++) {
          values[i] = Values.decode(arguments.get(i), overload.getGenericParameterTypes()[i]);
        }
      } catch (IllegalArgumentException | ClassCastException mismatch) {
        continue;
      }
      return overload instanceof Method method
          ? method.invoke(object, values)
          : ((Constructor<?>) overload).newInstance(values);
    }
    throw new NoSuchMethodException(type.getName() + "." + name + ": the arguments fit none of " + overloads);
  }

  /** Includes the methods of supertypes, because those of a hidden class of the JDK are inaccessible. */
  private static List<Executable> methods(Class<?> type, String name) {
    var found = new ArrayList<Executable>();
    for (Class<?> level = type; level != null; level = level.getSuperclass()) {
      for (Method method : level.getDeclaredMethods()) {
        if (method.getName().equals(name)) {
          found.add(method);
        }
      }
      for (Class<?> implemented : level.getInterfaces()) {
        found.addAll(methods(implemented, name));
      }
    }
    return found;
  }

  private static String trace(Throwable thrown) {
    var text = new StringWriter();
    thrown.printStackTrace(new PrintWriter(text));
    return text.toString();
  }
}
