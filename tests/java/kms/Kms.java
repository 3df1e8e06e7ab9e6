import java.io.OutputStream;
import java.net.URI;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.crypto.key.KeyProvider;
import org.apache.hadoop.crypto.key.KeyProviderFactory;
import org.apache.hadoop.crypto.key.kms.server.KMSWebServer;

/** Creates or rolls the given keys in a key store, and then runs a KMS until the input ends. */
public class Kms {
  public static void main(String[] args) throws Exception {
    Configuration conf = new Configuration();
    KeyProvider store = KeyProviderFactory.get(new URI(args[0]), conf);
    for (int i = 1; i < args.length; i++) {
      if (store.getMetadata(args[i]) == null) {
        store.createKey(args[i], KeyProvider.options(conf).setBitLength(256));
      } else {
        store.rollNewVersion(args[i]);
      }
    }
    store.flush();
    new Thread(() -> {
      try {
        KMSWebServer.main(new String[0]);
      } catch (Exception e) {
        e.printStackTrace();
        System.exit(1);
      }
    }).start();
    System.in.transferTo(OutputStream.nullOutputStream());
    Runtime.getRuntime().halt(0);
  }
}
