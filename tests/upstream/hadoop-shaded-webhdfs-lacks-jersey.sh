#!/usr/bin/env bash
# With hadoop-client-api and hadoop-client-runtime 3.5.0, which Spark 4.3 bundles, `webhdfs://` cannot read a JSON reply. The client
# parses the Content-Type with JAX-RS, and the runtime jar has that API but not its implementation, Jersey. The shaded Jersey
# is in hadoop-client-minicluster.
#
# Expected: the length of the file, as with 3.4.3. Seen: ClassNotFoundException for the shaded RuntimeDelegateImpl.
# Needs Java 25 and Maven. The server is a stub in the probe.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
items=''
for artifact in org.apache.hadoop:hadoop-client-{{api,runtime}:{3.4.3,3.5.0},minicluster:3.5.0} org.slf4j:slf4j-api:2.0.20; do
  IFS=: read -r group name version <<<"$artifact"
  items+="<item><groupId>$group</groupId><artifactId>$name</artifactId><version>$version</version></item>"
done
cat >pom.xml <<XML
<project><modelVersion>4.0.0</modelVersion><groupId>probe</groupId><artifactId>probe</artifactId><version>1</version>
<build><plugins><plugin><artifactId>maven-dependency-plugin</artifactId><version>3.11.0</version>
<configuration><outputDirectory>.</outputDirectory><artifactItems>$items</artifactItems></configuration>
</plugin></plugins></build></project>
XML
mvn -q -B dependency:copy
cat >Probe.java <<'JAVA'
import com.sun.net.httpserver.HttpServer;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.Path;

void main() throws IOException {
  var reply = """
      {"FileStatus": {"accessTime": 0, "blockSize": 1024, "group": "users", "length": 42, "modificationTime": 0,
       "owner": "ann", "pathSuffix": "", "permission": "644", "replication": 3, "type": "FILE"}}""".getBytes();
  var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0, "/", exchange -> {
    exchange.getResponseHeaders().set("Content-Type", "application/json");
    exchange.sendResponseHeaders(200, reply.length);
    try (var body = exchange.getResponseBody()) { body.write(reply); }
  });
  server.start();
  try {
    var path = new Path("webhdfs://127.0.0.1:" + server.getAddress().getPort() + "/file");
    IO.println(path.getFileSystem(new Configuration()).getFileStatus(path).getLen());
  } catch (IOException error) {
    IO.println(error.getMessage());
  } finally {
    server.stop(0);
  }
}
JAVA

# Arguments: the version, the expected end of the output, and a further jar.
check() {
  local seen
  seen=$(java -cp "hadoop-client-api-$1.jar:hadoop-client-runtime-$1.jar:slf4j-api-2.0.20.jar${3:+:$3}" Probe.java 2>log) || cat log
  echo "Hadoop $1${3:+ with $3}: $seen"
  [[ $seen == *"$2" ]]
}
check 3.4.3 42
check 3.5.0 'ClassNotFoundException: org.apache.hadoop.shaded.org.glassfish.jersey.internal.RuntimeDelegateImpl'
check 3.5.0 42 hadoop-client-minicluster-3.5.0.jar
