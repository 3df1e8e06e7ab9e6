#!/usr/bin/env bash
# Installs and runs the Java programs of the tests. SET is a directory of tests/java, with a pom.xml and sources.
#
#   java.sh install SET                          downloads the jars
#   java.sh jars SET                             prints their directory
#   java.sh run SET [JVM FLAG...] CLASS [ARG...] compiles the sources if they have changed, and runs a class
#
# All results are kept outside the tree, under the hash of their input. $HADOOP_CONF_DIR joins the class path,
# and so do the jars of the set $WITH_JARS.
set -euo pipefail
shopt -s nullglob
export LC_ALL=C.UTF-8

root=$(realpath "$(dirname "$0")/../tests/java")
action=${1:?usage: $0 install|jars|run SET} sources=$root/${2:?name a directory of tests/java}
digest() { cat "$@" | sha256sum | cut -c1-16; }
cache=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/java-$2-$(digest "$sources/pom.xml")
shift 2
# These save CPU time in a short run. Later flags override them.
quick=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData)
# Hadoop and Ozone's client load native libraries and use sun.misc.Unsafe, of which Java warns.
allowed=(--enable-native-access=ALL-UNNAMED --sun-misc-unsafe-memory-access=allow)

# `create PATH COMMAND...` runs the command with a temporary path as its last argument, unless PATH exists.
create() (
  [[ ! -e $1 ]] || exit 0
  exec 9>"$cache/lock"
  flock 9
  [[ ! -e $1 ]] || exit 0
  rm -rf "$1.new"
  "${@:2}" "$1.new" >&2 && mv "$1.new" "$1"
)

download() {
  echo "installing: the jars of $sources/pom.xml"
  cp "$sources/pom.xml" "$cache"
  MAVEN_OPTS="${quick[*]} ${MAVEN_OPTS:-}" mvn --quiet --batch-mode --file "$cache/pom.xml" \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DoutputDirectory="$1"
}

class_path() { (IFS=: && set -- "$cache"/jars/*.jar && echo "$*"); }

# Class data sharing. Runs list their classes. The next installation archives those of a run that has read a file.
archive=$cache/$(stat -L -c %Y "$(command -v java)").jsa
dump() {
  # The last line may be incomplete.
  sed -i '$d' "$1"
  java "${quick[@]}" "${allowed[@]}" -Xshare:dump -XX:SharedClassListFile="$1" -XX:SharedArchiveFile="$2" \
    -cp "$(class_path)" >"$cache/dump.log" 2>&1
}

if [[ $action == install ]]; then
  mkdir -p "$cache"
  create "$cache/jars" download
  list=$(grep -ls storage/ChunkInputStream /dev/null "$cache"/*.list | head -1) || true
  [[ -z $list ]] || create "$archive" dump "$list" || true
  rm -f "$cache"/*.list
  find "$cache" -maxdepth 1 -name 'classes-*' -mtime +30 -exec rm -r {} +
  exit 0
fi
if [[ ! -d $cache/jars ]]; then
  echo "the jars of $sources are missing: run scripts/setup.sh test, or scripts/setup.sh conformance" >&2
  exit 1
fi
[[ $action == run ]] || exec echo "$cache/jars"

classes=$cache/classes-$(digest "$sources"/*.java)
create "$classes" javac "${quick[@]/#/-J}" --release 25 -proc:none -cp "$(class_path)" "$sources"/*.java -d

sharing=-XX:SharedArchiveFile=$archive
[[ -e $archive ]] || sharing=-XX:DumpLoadedClassList=$cache/$$.list
further=${WITH_JARS:+:$("$0" jars "$WITH_JARS")/*}

exec java "${quick[@]}" "${allowed[@]}" "$sharing" -Xlog:disable -Xlog:all=error:stderr -Djava.io.tmpdir="${TMPDIR:-/tmp}" \
  -Dlog4j.configuration="file:$root/log4j.properties" -Dtests.log.level="${JAVA_LOGLEVEL:-WARN}" \
  -cp "$(class_path):$classes${HADOOP_CONF_DIR:+:$HADOOP_CONF_DIR}$further" "$@"
