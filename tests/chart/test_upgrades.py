"""What an upgrade or a second installation keeps, changes and refuses."""

import datetime

from cryptography import x509

from tests.chart.release import NAME, NEEDS, OWN_CERTIFICATES, Release, expect_refusal
from tests.lib import expect, options
from tests.lib.times import in_hours


def bootstrap_of(objects):
    return objects.settings().get("bootstrap-until")


def pods(count):
    return [f"{NAME}-{ordinal}" for ordinal in range(count)]


@options(needs=NEEDS)
def test_scaling_restarts_no_pod_and_keeps_a_majority():
    with Release(OWN_CERTIFICATES) as release:
        expect_refusal(release.attempt(replicas=0), "at least one replica")
        first = release.apply()
        grown = release.apply(replicas=6)
        expect("the members", (first.listed(), grown.listed()), (pods(3), pods(6)))
        expect_refusal(release.attempt(replicas=3), "no majority of the 6", "at least 4")
        stopped = release.apply(replicas=0)
        expect("the list of a stopped cluster", (stopped["StatefulSet", NAME]["spec"]["replicas"], stopped.listed()), (0, pods(6)))
        expect_refusal(release.attempt(replicas=3), "no majority of the 6")
        expect_refusal(release.attempt("podAnnotations.a=b", replicas=4), "Change replicas alone")
        shrunk = release.apply(replicas=4)
        expect("the members", shrunk.listed(), pods(4))
        expect("the pod templates", [one.template() for one in (grown, stopped, shrunk)], [first.template()] * 3)
        expect("a setting changes the template", release.apply("config.pre-vote=false", replicas=4).template() != first.template())


@options(needs=NEEDS, cases={"grow": 5, "shrink": 2, "stop": 0})
def test_bootstrap_ends_with_a_change_of_replicas(replicas):
    with Release(OWN_CERTIFICATES) as release:
        earliest, until, latest = in_hours(1), bootstrap_of(release.apply()), in_hours(1)
        expect(f"{until} is an hour after the installation", earliest <= until <= latest)
        expect("the bootstrap after scaling", bootstrap_of(release.apply(replicas=replicas)), None)
        expect("the bootstrap after scaling back", bootstrap_of(release.apply()), None)


@options(needs=NEEDS)
def test_explicit_bootstrap_acts_once():
    asked, again = in_hours(5), in_hours(6)
    with Release(OWN_CERTIFICATES) as release:
        first = release.apply(f"bootstrap.until={asked}")
        expect("the bootstrap", (bootstrap_of(first), bootstrap_of(release.apply())), (asked, asked))
        expect("with the reused value, after scaling", bootstrap_of(release.apply(f"bootstrap.until={asked}", replicas=2)), None)
        expect("with the reused value, later", bootstrap_of(release.apply(f"bootstrap.until={asked}", replicas=2)), None)
        renewed = release.apply(f"bootstrap.until={again}", replicas=2)
        expect("with a new value", (bootstrap_of(renewed), renewed.template()), (again, first.template()))
        expect_refusal(release.attempt(f"bootstrap.until={in_hours(48)}", replicas=2), "more than 24 hours")


@options(needs=NEEDS)
def test_secrets_outlast_upgrades_and_the_release():
    with Release() as release:
        first = release.apply()
        expect("the Secrets", sorted(first.secrets()), [f"{NAME}-{end}" for end in ("client-ca", "client-tls", "peer-ca", "peer-tls", "root")])
        del first["ConfigMap", f"{NAME}-bootstrap"]  # Only the installation renders it.
        expect("an upgrade without changes", release.apply(), first)
        release.uninstall()
        expect("the Secrets of the next installation", release.apply().secrets(), first.secrets())
        for suffix, advice in (("root", "auth.existingSecret"), ("peer-ca", "nobody would trust"), ("client-tls", "tls.generation=2")):
            secret = release.objects.pop(("Secret", f"{NAME}-{suffix}"))
            expect_refusal(release.attempt(), f"{NAME}-{suffix} does not exist", advice, "helm rollback")
            release.objects["Secret", f"{NAME}-{suffix}"] = secret
        ca = release.objects.pop(("Secret", f"{NAME}-peer-ca"))
        expect_refusal(release.attempt("tls.generation=2"), "nobody would trust")
        release.uninstall()
        expect_refusal(release.attempt(), f"tls.peer.existingSecret={NAME}-peer-tls")
        release.objects["Secret", f"{NAME}-peer-ca"] = ca
        del release.objects["Secret", f"{NAME}-root"]
        expect_refusal(release.attempt(), "earlier installation", "auth.existingSecret", "auth enable")
        expect("the Secrets with an own password", f"{NAME}-root" not in release.apply("auth.existingSecret=own").secrets())


@options(needs=NEEDS)
def test_renewal_keeps_the_cas():
    with Release() as release:
        first = release.apply()
        renewed = release.apply("tls.generation=2", "tls.validityDays=9", "tls.client.extraDnsNames={store.example}")
        before, after = first.secrets(), renewed.secrets()
        expect("what has changed", [(name, key) for name in sorted(before) for key in sorted(before[name]) if before[name][key] != after[name][key]],
               [(f"{NAME}-{kind}-tls", key) for kind in ("client", "peer") for key in ("tls.crt", "tls.key")])
        expect("the pod template", renewed.template(), first.template())
        expect("the published CA", renewed["ConfigMap", f"{NAME}-ca"]["data"], {"ca.crt": after[f"{NAME}-client-tls"]["ca.crt"].decode()})
        expect("the two CAs differ", after[f"{NAME}-peer-tls"]["ca.crt"] != after[f"{NAME}-client-tls"]["ca.crt"])
        certificate = x509.load_pem_x509_certificate(after[f"{NAME}-client-tls"]["tls.crt"])
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value.get_values_for_type(x509.DNSName)
        expect(f"{names} has the new name", "store.example" in names)
        expect("the lifetime in days", round((certificate.not_valid_after - certificate.not_valid_before) / datetime.timedelta(days=1)), 9)
        expect("the Secrets with the default again", release.apply().secrets(), after)
        expect("the Secrets with the same number again", release.apply("tls.generation=2").secrets(), after)


@options(needs=NEEDS)
def test_installation_respects_kept_volumes():
    with Release(OWN_CERTIFICATES) as release:
        release.apply()
        release.uninstall()
        expect_refusal(release.attempt("restore.location=s3://bucket/prod"), "needs empty volumes", "a restore that failed, delete them")
        notes = release.notes()
        expect(f"what the notes lack: {notes}", [part for part in ("No new cluster", "a restore that failed", "bootstrap.until") if part not in notes], [])
        expect("the bootstrap while a volume is not listed", bootstrap_of(release.apply(replicas=2)), None)
        release.uninstall()
        expect("the bootstrap while all volumes are listed", bootstrap_of(release.apply()), None)
        asked = in_hours(1)
        expect("the bootstrap that an upgrade asks for", bootstrap_of(release.apply(f"bootstrap.until={asked}")), asked)
        release.uninstall()
        expect("an installation that repeats that value", bootstrap_of(release.apply(f"bootstrap.until={asked}")), None)
        release.uninstall()
        asked = in_hours(2)
        expect("the bootstrap that an installation asks for", bootstrap_of(release.apply(f"bootstrap.until={asked}")), asked)


@options(needs=NEEDS)
def test_restore_changes_only_until_the_cluster_serves():
    with Release(OWN_CERTIFICATES | {"backup": {"enabled": True, "location": "s3://bucket/prod", "noEncryption": True}}) as release:
        location = "restore.location=s3://bucket/prod"
        wrong, right = release.apply(location, "restore.to=7"), release.apply(location)
        expect("the bootstrap after a correction", bootstrap_of(right), bootstrap_of(wrong))
        old, new = (one.variables("CONCLAVE_BOOTSTRAP_SNAPSHOT") for one in (wrong, right))
        expect("old and new pods name different files", old["restore"] != new["restore"])
        expect("the file in each container", new, dict.fromkeys(("archive", "restore"), new["restore"]) | {"member": None})
        expect("the file that the member of any pod expects", right.settings()["bootstrap-snapshot"], new["restore"])
        release.objects["StatefulSet", NAME]["status"] = {"readyReplicas": 3}
        expect_refusal(release.attempt(location, "restore.to=7"), "Only a new release")
        release.apply(location, replicas=0)
        expect_refusal(release.attempt(location, "restore.to=7"), "Only a new release")


@options(needs=NEEDS, cases={"empty": [], "restored": ["restore.location=s3://bucket/prod"]})
def test_bootstrap_ends_once_the_cluster_has_served(sets):
    with Release(OWN_CERTIFICATES) as release:
        first = release.apply(*sets)
        release.objects["StatefulSet", NAME]["status"] = {"readyReplicas": 1}
        ended = release.apply(*sets)
        expect("the bootstrap and the pods", (bootstrap_of(ended), ended.template()), (None, first.template()))
        release.objects["StatefulSet", NAME]["status"] = {"readyReplicas": 1}
        expect("a new time while a member is ready", bootstrap_of(release.apply(*sets, f"bootstrap.until={in_hours(2)}")), None)
        later = in_hours(3)
        expect("a new time while none is", bootstrap_of(release.apply(*sets, f"bootstrap.until={later}")), later)
        expect("the same command again", bootstrap_of(release.apply(*sets, f"bootstrap.until={later}")), later)
        expect("without the values of a restore", bootstrap_of(release.apply(f"bootstrap.until={later}")), None if sets else later)
        expect("without the time", bootstrap_of(release.apply()), None)


@options(needs=NEEDS)
def test_dropped_restore_creates_no_empty_cluster():
    with Release(OWN_CERTIFICATES) as release:
        release.apply("restore.location=s3://bucket/prod")
        for sets in ([], [f"bootstrap.until={in_hours(2)}"]):
            expect_refusal(release.attempt(*sets), "could start empty", "--reuse-values", "uninstall")
        asked = in_hours(2)
        expect("the bootstrap with the restore's values",
               bootstrap_of(release.apply("restore.location=s3://bucket/prod", f"bootstrap.until={asked}")), asked)
        release.objects["StatefulSet", NAME]["status"] = {"readyReplicas": 3}
        dropped = release.apply()
        expect("the containers and the bootstrap", (list(dropped.containers()), bootstrap_of(dropped)), (["member"], None))
        expect_refusal(release.attempt("restore.location=s3://bucket/prod", f"bootstrap.until={in_hours(1)}"), "Only a new release")


@options(needs=NEEDS)
def test_backups_do_not_end_by_omission():
    with Release(OWN_CERTIFICATES) as release:
        release.apply(backup={"enabled": True, "location": "s3://bucket/old", "noEncryption": True})
        expect_refusal(release.attempt("backup.location=s3://bucket/prod"), "--reuse-values", "keep backup.location=s3://bucket/old")
        release.apply(backup={"enabled": True, "location": "s3://bucket/prod", "noEncryption": True})
        expect_refusal(release.attempt(replicas=5), "would end the backups")
        expect("the containers", list(release.apply(backup={"location": "s3://bucket/prod"}).containers()), ["member"])
        expect("the status without the location afterwards", release.attempt().returncode, 0)


@options(needs=NEEDS)
def test_protections_end_only_on_request():
    kept = {"tls.client.requireCertificates": "true", "networkPolicy.enabled": "true", "auth.existingSecret": "root",
            "tls.client.existingSecret": "client", "tls.peer.existingSecret": "peer"}

    def sets():
        return [f"{key}={value}" for key, value in kept.items()]

    with Release() as release:
        release.apply(*sets())
        expect_refusal(release.attempt(replicas=5), "--reuse-values")
        # A generated password from an earlier revision, to which the release could return
        release.objects["Secret", f"{NAME}-root"] = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"{NAME}-root"},
                                                     "data": {"password": "b2xk"}}
        for generation, key in enumerate(list(kept), 2):
            off = "false" if kept.pop(key) == "true" else ""
            expect_refusal(release.attempt(*sets(), f"tls.generation={generation}"), f"lacks {key}", "--reuse-values", f"--set {key}={off}")
            last = release.apply(*sets(), f"{key}={off}", f"tls.generation={generation}")
        expect("what is left", ("client-cert-auth" in last.settings(), ("NetworkPolicy", f"{NAME}-member") in last, len(last.secrets())),
               (False, False, 5))
        expect("an upgrade without values afterwards", release.apply(), last)


@options(needs=NEEDS)
def test_fixed_values():
    with Release(OWN_CERTIFICATES | {"fullnameOverride": NAME}) as release:
        first = release.apply()
        for change, advice in (("clusterDomain=other", "--set clusterDomain=cluster.local"), ("auth.enabled=false", "--set auth.enabled=true"),
                               ("nameOverride=other", "--set nameOverride=conclave"), ("fullnameOverride=other", "set it back"),
                               ("persistence.size=9Gi", '"size":"8Gi"')):
            expect_refusal(release.attempt(change), advice)
        del release.objects["StatefulSet", NAME]
        expect_refusal(release.attempt("persistence.size=9Gi", replicas=1), "no majority")
        expect("the Secrets after the manual's change of the volumes", release.apply("persistence.size=9Gi").secrets(), first.secrets())
