import java.io.IOException;
import java.util.TreeMap;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.contract.AbstractFSContract;
import org.junit.runner.Description;
import org.junit.runner.JUnitCore;
import org.junit.runner.notification.Failure;
import org.junit.runner.notification.RunListener;

/** {@code Contract DIRECTORY_URI [KEY=VALUE...] SUITE...} prints a line for each test: its outcome, suite and name. */
public final class Contract extends AbstractFSContract {
  private static final TreeMap<String, String> SETTINGS = new TreeMap<>();
  private static Path directory;

  Contract(Configuration configuration) {
    super(configuration);
    configuration.set("fs.ofs.impl", "org.apache.hadoop.fs.ozone.RootedOzoneFileSystem");
    configuration.set("fs.defaultFS", directory.toUri().resolve("/").toString());
    SETTINGS.forEach(configuration::set);
  }

  @Override
  public FileSystem getTestFileSystem() throws IOException {
    return directory.getFileSystem(getConf());
  }

  @Override
  public String getScheme() {
    return directory.toUri().getScheme();
  }

  @Override
  public Path getTestPath() {
    return Path.getPathWithoutSchemeAndAuthority(directory);
  }

  public static void main(String[] arguments) throws Exception {
    var report = System.out;
    System.setOut(System.err);
    directory = new Path(arguments[0]);
    var junit = new JUnitCore();
    junit.addListener(new RunListener() {
      private String outcome;

      @Override
      public void testStarted(Description test) {
        outcome = "passed";
      }

      @Override
      public void testAssumptionFailure(Failure failure) {
        outcome = "skipped";
      }

      @Override
      public void testFailure(Failure failure) {
        outcome = "failed";
        System.err.println(failure.getTestHeader() + ": " + failure.getTrimmedTrace());
      }

      @Override
      public void testFinished(Description test) {
        report.println(outcome + " " + test.getTestClass().getSimpleName() + " " + test.getMethodName());
      }
    });
    for (int i = 1; i < arguments.length; i++) {
      String[] pair = arguments[i].split("=", 2);
      if (pair.length == 2) {
        SETTINGS.put(pair[0], pair[1]);
      } else {
        junit.run(Class.forName("Suites$" + pair[0]));
      }
    }
    System.exit(0);
  }
}
