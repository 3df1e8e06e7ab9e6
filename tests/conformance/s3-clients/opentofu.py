"""OpenTofu, with an encrypted state and a lock file."""

import json
import shutil
from subprocess import DEVNULL, PIPE

from scenario import equal, wait_until

CONFIGURATION = """
terraform {
  backend "s3" {
    key                         = "state"
    encrypt                     = true
    use_lockfile                = true
    use_path_style              = true
    skip_credentials_validation = true
    skip_requesting_account_id  = true
  }
}
variable "word" {}
resource "terraform_data" "word" { input = var.word }
output "word" { value = terraform_data.word.output }
"""


def opentofu(it):
    def stored_word():
        return json.loads(it.objects()["state"])["outputs"]["word"]["value"]

    init = ["tofu", "init", "-no-color", f"-backend-config=bucket={it.bucket}"]
    apply = ["tofu", "apply", "-no-color", "-auto-approve"]
    it.enable_versioning()
    (it.dir / "main.tf").write_text(CONFIGURATION)
    it.run(*init)
    it.run(*apply, "-var=word=first")
    equal((list(it.objects()), stored_word()), (["state"], "first"))
    equal(it.head("state").get("ServerSideEncryption"), "AES256")

    # This process holds the lock while it waits for approval. Its lock replaces a delete marker.
    with it.start("tofu", "apply", "-var=word=unapproved", stdin=PIPE, stdout=DEVNULL) as holder:
        try:
            wait_until(lambda: "state.tflock" in it.objects() or holder.poll() is not None)
            lock = json.loads(it.objects()["state.tflock"])["ID"]
            refusal = it.attempt(*apply, "-var=word=refused").stderr.decode()
        finally:
            holder.kill()
    assert "PreconditionFailed" in refusal and lock in refusal, refusal
    equal(stored_word(), "first")

    it.run("tofu", "force-unlock", "-force", lock)
    it.run(*apply, "-var=word=second")
    equal((list(it.objects()), stored_word()), (["state"], "second"))
    shutil.rmtree(it.dir / ".terraform")
    it.run(*init)
    equal(it.run("tofu", "output", "-raw", "word"), "second")
