"""An `ozone up` with three datanodes, for the S3 suites."""

import re
import shutil
import subprocess
import sys
import time

START_SECONDS = 120


class Cluster:
    def __init__(self, binary, work, properties, options=()):
        self.binary, self.data, self.output = binary, work / "data", work / "output"
        command = [binary, "up", "--dir", self.data, "--auto-ports", "--datanodes=3", "--no-local-calls", "--no-recon"]
        command += [f"--set={key}={value}" for key, value in properties.items()]
        command += options
        with self.output.open("w") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output)

    def s3_port(self):
        deadline = time.monotonic() + START_SECONDS
        while "Ctrl-C stops it" not in (text := self.output.read_text()):
            if self.process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"the cluster has not started:\n{text}")
            time.sleep(0.1)
        return re.search(r"^\s*S3\s+\S+:(\d+)", text, re.MULTILINE)[1]

    def ozone(self, *arguments):
        command = [self.binary, "--conf", self.data / "conf/ozone-site.xml", *arguments]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"ozone {' '.join(arguments[:2])} failed:\n{done.stdout}{done.stderr}")

    def stop(self):
        self.process.terminate()
        self.process.wait()
        shutil.rmtree(self.data, ignore_errors=True)
