"""Spark's side of tests/cluster/hadoop/spark.rs: `tables.py BUCKET_URI SETTINGS_AS_JSON`.

Each line of stdin names a step and its arguments. The reply is `done`, and a failed step ends the process.
"""

import glob
import hashlib
import json
import os
import subprocess
import sys
import time

import duckdb

# Iceberg does not support the latest Spark, so scripts/setup.sh installs an older one here.
CACHE = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
sys.path.insert(0, f"{CACHE}/ozone-tools/spark-for-iceberg")
from pyspark.sql import SparkSession

ROWS, DAYS, TASKS = 120_000, 6, 4
BUCKET = sys.argv[1]
TABLE = "lake.iceberg.events"


def start_spark():
    script = os.path.join(os.path.dirname(__file__), "../../scripts/java.sh")
    jars = subprocess.check_output([script, "jars", "spark"], text=True).strip()
    settings = {
        # This master does not retry tasks, so any error of the filesystem fails the job.
        "spark.master": "local[2]",
        "spark.driver.extraClassPath": f"{jars}/*",
        # Iceberg's reader needs sun.misc.Unsafe, which its Netty avoids on Java 25 by default.
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=128m -XX:+UseSerialGC"
        " --sun-misc-unsafe-memory-access=allow -Dorg.apache.iceberg.shaded.io.netty.noUnsafe=false",
        "spark.driver.host": "127.0.0.1",
        "spark.hadoop.fs.ofs.impl": "org.apache.hadoop.fs.ozone.RootedOzoneFileSystem",
        "spark.local.dir": os.getcwd(),
        "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
        "spark.sql.catalog.lake.type": "hadoop",
        "spark.sql.catalog.lake.warehouse": BUCKET,
        "spark.sql.shuffle.partitions": 2,
        "spark.ui.enabled": False,
        "spark.ui.showConsoleProgress": False,
    }
    settings |= {f"spark.hadoop.{key}": value for key, value in json.loads(sys.argv[2]).items()}
    return SparkSession.builder.config(map=settings).getOrCreate()


def events(count):
    return spark.range(0, count, 1, TASKS).selectExpr("id", "md5(string(id)) AS text", f"int(id % {DAYS}) AS day")


def assert_events(rows, ids):
    expected = [(n, hashlib.md5(str(n).encode()).hexdigest(), n % DAYS) for n in ids]
    assert sorted(map(tuple, rows)) == expected, f"{len(rows)} rows differ from the expected {len(expected)}"


def write(kind):
    """Writes a table. Its last task waits for the file KIND.killed, so that the job cannot end before the kills."""
    marker = os.path.abspath(f"{kind}.killed")

    def await_kills(_):
        while not os.path.exists(marker):
            time.sleep(0.05)
        return []

    rows = events(ROWS)
    rows = rows.union(spark.createDataFrame(spark.sparkContext.parallelize([0], 1).flatMap(await_kills), rows.schema))
    if kind == "iceberg":
        # A shuffle would wait for the last task before it writes any file.
        rows.writeTo(TABLE).partitionedBy("day").tableProperty("write.distribution-mode", "none").create()
    else:
        rows.write.partitionBy("day").format(kind).save(f"{BUCKET}/{kind}")


def load(kind):
    return spark.table(TABLE) if kind == "iceberg" else spark.read.format(kind).load(f"{BUCKET}/{kind}")


def read(kind):
    assert_events(load(kind).collect(), range(ROWS))


def share(mounted):
    """DuckDB reads Spark's files through the mount, and Spark reads a file of DuckDB."""
    for table in ["parquet", "iceberg/events/data"]:
        query = f"SELECT id, text, day FROM read_parquet('{mounted}/{table}/*/*.parquet', hive_partitioning = true)"
        assert_events(duckdb.sql(query).fetchall(), range(ROWS))
    assert not glob.glob(f"{mounted}/*/_temporary")
    duckdb.sql(f"COPY ({query} WHERE day = 1) TO '{mounted}/duckdb.parquet'")
    assert_events(spark.read.parquet(f"{BUCKET}/duckdb.parquet").collect(), range(1, ROWS, DAYS))


def change():
    """Overwrites a table, deletes rows of Iceberg, and reads its earlier snapshot."""
    events(10).write.mode("overwrite").partitionBy("day").parquet(f"{BUCKET}/parquet")
    assert_events(load("parquet").collect(), range(10))
    first = spark.table(f"{TABLE}.snapshots").first().snapshot_id
    spark.sql(f"DELETE FROM {TABLE} WHERE id >= 100")
    assert_events(load("iceberg").collect(), range(100))
    assert_events(spark.sql(f"SELECT * FROM {TABLE} VERSION AS OF {first}").collect(), range(ROWS))


spark = start_spark()
for line in sys.stdin:
    step, *arguments = line.strip().split(" ", 1)
    start = time.monotonic()
    {"write": write, "read": read, "share": share, "change": change}[step](*arguments)
    print(f"{line.strip()}: {time.monotonic() - start:.1f} s", file=sys.stderr)
    print("done", flush=True)
