import java.io.IOException;
import java.net.URI;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** Common steps of the tests that take several calls. */
final class FileSystems {
  static Configuration configuration(Map<String, String> settings) {
    var configuration = new Configuration();
    configuration.set("fs.ofs.impl", "org.apache.hadoop.fs.ozone.RootedOzoneFileSystem");
    settings.forEach(configuration::set);
    return configuration;
  }

  static FileSystem connect(URI uri, Map<String, String> settings) throws IOException {
    settings.putIfAbsent("fs.defaultFS", uri.toString());
    return FileSystem.newInstance(uri, configuration(settings));
  }

  static void write(FileSystem fs, Path path, byte[] content) throws IOException {
    try (var stream = fs.create(path, true)) {
      stream.write(content);
    }
  }

  static byte[] read(FileSystem fs, Path path) throws IOException {
    try (var stream = fs.open(path)) {
      var content = new java.io.ByteArrayOutputStream();
      // The client has no read-ahead, so small reads are slow.
      var buffer = new byte[1 << 20];
      for (int length; (length = stream.read(buffer)) >= 0; ) {
        content.write(buffer, 0, length);
      }
      return content.toByteArray();
    }
  }

  static byte[] readNext(FSDataInputStream stream, int limit) throws IOException {
    var content = new byte[limit];
    return java.util.Arrays.copyOf(content, stream.readNBytes(content, 0, limit));
  }

  static byte[] readAt(FSDataInputStream stream, long offset, int length) throws IOException {
    var content = new byte[length];
    stream.readFully(offset, content);
    return content;
  }
}
