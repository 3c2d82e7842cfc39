"""A release backs up to a bucket, its namespace is deleted, and new releases start from the bucket."""

import datetime
import json
import subprocess

from tests.kubernetes.kubelet import ADDRESS, Node, scenario, take, wait
from tests.kubernetes.release import NAME, Release, member
from tests.kubernetes.writer import Writer
from tests.lib import Failure, expect, hold
from tests.lib.bucket import Bucket
from tests.lib.commands import succeeds
from tests.lib.places import OWN_PREFIX

ARCHIVE = OWN_PREFIX / "libexec/conclave/conclave-archive"
MARGIN_S = 5  # docs/backup.md lets a restore end up to three seconds before the chosen time.


class Site(Release):
    def __init__(self, node, bucket):
        super().__init__(node)
        self.bucket, self.moment, self.earlier = bucket, None, None
        self.identity = subprocess.run(["age-keygen"], capture_output=True, text=True, check=True).stdout
        recipient = self.identity.split("public key: ")[1].split()[0]
        self.backup = {"backup.enabled": True, "backup.location": bucket.url(), "backup.existingSecret": "bucket",
                       "backup.encryptTo": [recipient]}
        self.restore = {"restore.location": bucket.url(), "restore.existingSecret": "bucket", "restore.identitySecret": "identity"}

    def prepare(self):
        self.create_namespace()
        self.put_secret("bucket", {name: value for name, value in self.bucket.environment().items() if value})

    def start_again(self, values):
        """The users are those of the backup, so root's password is too."""
        password = self.password
        self.kubectl("delete", "namespace", self.namespace)
        self.prepare()
        self.put_secret("identity", {"backup.key": self.identity})
        self.install({**self.restore, **values})
        expect("the new Secret has another password", self.password != password)
        self.password = password
        return self.wait_whole(3)

    def archive(self, *words, **settings):
        return self.execute(member(0), "conclave", "backup", *words, container="archive", **settings)

    def wait_archived(self):
        """Stops the writer, and waits until the location has all that it has written."""
        self.writer.stop()
        revision = max(write.revision for write in self.writer.writes)
        wait(lambda: f"revision {revision} is archived: {self.archive(status=None)}",
             lambda: any(span["last_revision"] >= revision for span in self.spans()), Failure)

    def spans(self):
        """What can be restored. The list is read outside the pods."""
        listing = succeeds(ARCHIVE, "list", self.bucket.url(), "--json", env=self.bucket.environment())
        return [span for timeline in json.loads(listing)["timelines"] for span in timeline["spans"]]


def members_back_up(site):
    site.prepare()
    site.install(site.backup)
    pods = site.wait_whole(3)
    site.writer = Writer(site)
    site.writer.wait_more(pods)
    site.wait_archived()
    print(site.archive(), site.wait_healthy(member(1)))
    expect("objects with plain keys", [key for key in site.bucket.keys() if b"written/" in site.bucket.objects.get(key, b"")], [])
    expect("an object is encrypted", any(b"age-encryption.org" in data for data in list(site.bucket.objects.values())))
    site.archive("--now")
    wait("each archive container has written to its directory on the member's volume",
         lambda: len(list(site.node.state.glob("volumes/*/archive/offsite-seen.json"))) == len(pods))
    print(site.archive("--verify", "--identity", "-", text=site.identity))


def archive_outlasts_a_lost_volume(site):
    site.earlier = site.writer.stored(member(0))
    hold("a quiet time to restore to", MARGIN_S)
    site.moment = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%d %H:%M:%S")
    hold("the quiet time ends", MARGIN_S)
    site.writer.start()
    site.change_volumes({member(0): None})
    remark = site.writer.check(site.wait_whole(3))
    site.wait_archived()
    return remark


def data_returns_after_the_namespace_is_deleted(site):
    """Without backup.continue, the backups would first wait for a sign of life of the former cluster."""
    pods = site.start_again({**site.backup, "backup.continue": f"{site.writer.writes[-1].cluster:x}"})
    site.writer.expect_kept(pods)
    site.kubectl("delete", "secret", "identity")
    site.writer.start()
    remark = site.writer.check(pods, clusters=2)
    site.wait_archived()
    site.wait_healthy(member(2))
    return remark


def first_member_is_not_restored_twice(site):
    site.writer.start()
    site.change_volumes({member(0): None})
    remark = site.writer.check(site.wait_whole(3), clusters=2)
    site.wait_archived()
    return remark


def data_returns_at_a_chosen_time(site):
    for pod in site.start_again({"restore.to": site.moment}):
        expect(f"the keys at {pod}", site.writer.stored(pod), site.earlier)
    # The notes' way to give root the password of the new Secret
    site.password = site.secrets()[f"{NAME}-root"]["password"].decode()
    site.execute(member(0), "conclavectl", "--admin", "user", "passwd", "root", "--interactive=false", text=site.password + "\n")
    site.wait_whole(3)
    site.execute(member(0), "conclave", "backup", "--off")
    site.wait_healthy(member(0))
    return f"{len(site.earlier)} of {len(site.writer.writes)} writes"


def restored_cluster_is_rescued_without_the_key(site):
    site.kubectl("delete", "secret", "identity")
    site.change_volumes({member(0): None, member(1): None})
    for pod in member(0), member(1):
        site.wait_output(pod, f"{member(2)} has data")
    wait("the rescue is accepted", lambda: site.execute(member(2), "conclave", "rescue", "--yes"), Failure)
    for pod in site.wait_whole(3):
        expect(f"the keys at {pod}", site.writer.stored(pod), site.earlier)


STEPS = [members_back_up, archive_outlasts_a_lost_volume, data_returns_after_the_namespace_is_deleted,
         first_member_is_not_restored_twice, data_returns_at_a_chosen_time, restored_cluster_is_rescued_without_the_key]


@scenario("backups", STEPS)
def test_backups():
    with Node() as node, Bucket(ADDRESS, page_size=1000) as bucket, Site(node, bucket) as site:
        take(STEPS, node, site)
