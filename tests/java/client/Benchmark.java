import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** The workloads of tests/bench/src/hadoop.rs. Each checks its results. */
final class Benchmark {
  private static final int THREADS = 8;
  private static final int SMALL = 4 << 10;
  private static final int MIB = 1 << 20;

  private interface Step {
    void run(int index) throws IOException;
  }

  private final FileSystem fs;
  private final Path root;
  private final byte[] content = new byte[MIB];
  private final List<List<Object>> rates = new ArrayList<>();

  private Benchmark(FileSystem fs, Path root) {
    this.fs = fs;
    this.root = root;
    new Random().nextBytes(content);
  }

  /** Runs all workloads in a new directory. Returns pairs of a name and a rate. */
  static List<List<Object>> round(FileSystem fs, Path root, int files, int mib) throws Exception {
    var benchmark = new Benchmark(fs, root);
    check(fs.mkdirs(root));
    benchmark.smallFiles("1 thread", 1, files / THREADS);
    benchmark.smallFiles(THREADS + " threads", THREADS, files);
    benchmark.streams(mib);
    check(fs.delete(root, true));
    return benchmark.rates;
  }

  private void smallFiles(String label, int threads, int files) throws Exception {
    byte[] small = Arrays.copyOf(content, SMALL);
    String unit = ", " + label + ", files/s";
    measure("create 4 KiB" + unit, threads, files, 1, i -> FileSystems.write(fs, file(i), small));
    check(fs.getFileStatus(file(0)).getReplication() == 3);
    measure("status" + unit, threads, 5 * files, 1, i -> check(fs.getFileStatus(file(i % files)).getLen() == SMALL));
    measure("list" + unit, threads, 48, files, i -> check(fs.listStatus(root).length == files));
    measure("read 4 KiB" + unit, threads, files, 1, i -> read(file(i), SMALL, 1));
    measure("rename" + unit, threads, files, 1, i -> check(fs.rename(file(i), file(files + i))));
    measure("delete" + unit, threads, files, 1, i -> check(fs.delete(file(files + i), false)));
  }

  private void streams(int mib) throws Exception {
    measure("write a stream, MiB/s", 1, 1, mib, i -> {
      try (var stream = fs.create(file(i))) {
        for (int n = 0; n < mib; n++) {
          stream.write(content);
        }
      }
    });
    measure("read a stream, MiB/s", 1, 1, mib, i -> read(file(i), MIB, mib));
  }

  private void read(Path path, int length, int times) throws IOException {
    var buffer = new byte[length];
    try (var stream = fs.open(path)) {
      for (int n = 0; n < times; n++) {
        stream.readFully(buffer);
        check(Arrays.equals(buffer, 0, length, content, 0, length));
      }
    }
  }

  private Path file(int index) {
    return new Path(root, "file-" + index);
  }

  private void measure(String name, int threads, int steps, int unitsPerStep, Step step) throws Exception {
    var next = new AtomicInteger();
    Callable<Void> worker = () -> {
      for (int i; (i = next.getAndIncrement()) < steps; ) {
        step.run(i);
      }
      return null;
    };
    var pool = Executors.newFixedThreadPool(threads);
    long start = System.nanoTime();
    for (var result : pool.invokeAll(java.util.Collections.nCopies(threads, worker))) {
      result.get();
    }
    rates.add(List.of(name, 1e9 * steps * unitsPerStep / (System.nanoTime() - start)));
    pool.shutdown();
  }

  private static void check(boolean expected) throws IOException {
    if (!expected) {
      throw new IOException("the filesystem returned a wrong result");
    }
  }
}
