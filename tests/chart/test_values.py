"""The objects that the values make, and the values that are refused."""

import json
import re
import subprocess
import tempfile
from pathlib import Path

from tests.chart.release import CHART, GITOPS, NAME, NAMESPACE, NEEDS, expect_refusal, helm, parse, render
from tests.lib import TOP, expect, options

EVERYTHING = {
    "proxy": {"enabled": True}, "networkPolicy": {"enabled": True},
    "metrics": {"serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}},
    "backup": {"enabled": True, "location": "s3://bucket/prod", "existingSecret": "bucket", "encryptTo": ["age1a", "ssh-ed25519 b"]},
    "restore": {"location": "s3://bucket/old", "to": 2000000000, "identitySecret": "key"},
}
REFUSED = {
    "replica=3": "replica", "tls.client.enable=false": "enable", "replicas=-1": "replicas", "backup.keep=many": "keep",
    "bootstrap.until=tomorrow": "until", "config.cluster.name=a": "cluster",
    "config.initial-cluster=a": "config.initial-cluster is not allowed",
    "config.force-new-cluster=true": "config.force-new-cluster is not allowed",
    "config.peer-client-cert-auth=false": "config.peer-client-cert-auth is not allowed",
    "extraEnv[0].name=CONCLAVE_BOOTSTRAP_UNTIL": "must not have CONCLAVE_BOOTSTRAP_UNTIL",
    "proxy.enabled=true,proxy.config.proxy-endpoints=a": "proxy.config.proxy-endpoints is not allowed",
    "proxy.enabled=true,tls.client.requireCertificates=true": "proxy.existingSecret",
    "proxy.enabled=true,proxy.existingSecret=p,tls.client.requireCertificates=true,auth.enabled=false": "would open the cluster",
    "tls.client.enabled=false,tls.client.requireCertificates=true": "needs tls.client.enabled",
    "tls.client.existingSecret=peer": "must be different",
    "backup.enabled=true": "needs backup.location",
    "backup.enabled=true,backup.location=/mnt": "add --set backup.noEncryption=true",
    "backup.enabled=true,backup.location=/mnt,backup.encryptTo={age1a},backup.noEncryption=true": "contradict",
    "restore.to=7": "need restore.location", "restore.location=": "restore.location is empty",
    "restore.location=null": "restore.location is empty", "restore.location=true": "location",
    "restore.identitySecret=key": "restore.location is empty", "restore.existingSecret=bucket": "restore.location is empty",
    "metrics.prometheusRule.enabled=true": "needs metrics.serviceMonitor",
    # Without lookups, nothing is made up.
    "auth.existingSecret=": "Set auth.existingSecret", "tls.peer.existingSecret=": "Set tls.peer.existingSecret",
    "bootstrap.until=": "must have bootstrap.until", "replicas=0": "kubectl scale",
}


@options(needs=NEEDS)
def test_lint():
    for values in ({}, GITOPS | EVERYTHING):
        done = helm("lint", "--strict", CHART, values=values)
        expect(f"the status of helm lint, which says {done.stdout}", done.returncode, 0)


@options(needs=())
def test_version_is_the_products():
    version = re.search(r"AC_INIT\(\[conclave\], \[(.*?)\]", (TOP / "configure.ac").read_text())[1]
    expect("the versions in Chart.yaml", re.findall(r'^(?:version|appVersion): "?([^"\n]*)', (CHART / "Chart.yaml").read_text(), re.M),
           [version, version])


@options(needs=NEEDS)
def test_refusals():
    for change, message in REFUSED.items():
        expect_refusal(helm("template", "store", CHART, f"--set={change}", values=GITOPS), message)
    expect_refusal(helm("template", "1st", CHART, values=GITOPS), "fullnameOverride")


@options(needs=NEEDS)
def test_optional_values_may_be_null():
    def optional(schema, values, prefix=""):
        for key, part in schema.get("properties", {}).items():
            if key in schema.get("required", []):
                yield from optional(part, values.get(key, {}), f"{prefix}{key}.")
            elif key not in values:
                yield prefix + key

    keys = set(optional(json.loads((CHART / "values.schema.json").read_text()), GITOPS | EVERYTHING)) - {"global", "enabled"}
    expect("the optional values", {"affinity", "podLabels", "commonAnnotations", "proxy.podAnnotations"} <= keys)
    expect("the members", len(render("--set", ",".join(f"{key}=null" for key in sorted(keys)), **EVERYTHING).listed()), 3)


@options(needs=NEEDS)
def test_manuals_values_are_accepted():
    blocks = [parse(text)[0] for text in re.findall(r"```yaml\n(.*?)```", (TOP / "docs/kubernetes.md").read_text(), re.S)]
    examples = [block | {"bootstrap": GITOPS["bootstrap"]} for block in blocks if "apiVersion" not in block]
    expect("the manual has examples", len(examples) >= 3)
    for values in examples:
        render(**values)


@options(needs=NEEDS)
def test_pods_are_restricted_and_mount_what_exists():
    objects = render(**EVERYTHING)
    proxy = objects["DaemonSet", f"{NAME}-proxy"]["spec"]["template"]["spec"]
    for pod, claims in ((objects.template()["spec"], {"data"}), (proxy, set())):
        containers = pod["containers"] + pod.get("initContainers", [])
        expect("the pod's context", (pod["securityContext"]["runAsNonRoot"], pod["securityContext"]["seccompProfile"],
                                     pod["automountServiceAccountToken"]), (True, {"type": "RuntimeDefault"}, False))
        expect("the containers' contexts", [container["securityContext"] for container in containers], len(containers) * [
            {"allowPrivilegeEscalation": False, "readOnlyRootFilesystem": True, "capabilities": {"drop": ["ALL"]}}])
        mounts = [mount for container in containers for mount in container["volumeMounts"]]
        expect("the mounted volumes", {mount["name"] for mount in mounts}, {volume["name"] for volume in pod["volumes"]} | claims)
        expect("mounts that would not be updated", [mount for mount in mounts if "subPath" in mount and mount["name"] not in claims], [])
    expect("the Secrets of a proxy", [volume["secret"] for volume in proxy["volumes"] if "secret" in volume],
           [{"secretName": "client", "items": [{"key": "ca.crt", "path": "ca.crt"}]}])
    expect("what the archive container has of the member's volume",
           [mount for mount in objects.containers()["archive"]["volumeMounts"] if mount["name"] == "data"],
           [{"name": "data", "mountPath": "/var/lib/conclave_volume", "subPath": "archive"}])
    member = objects.containers()["member"]
    expect("what the member has of the backups' secrets",
           ({mount["name"] for mount in member["volumeMounts"]} & {"identity", "archive-settings"}, member.get("envFrom")), (set(), None))


@options(needs=NEEDS)
def test_commands_of_backup_and_restore():
    containers = render(**EVERYTHING).containers()
    expect("the commands", {name: container["command"] + container.get("args", []) for name, container in containers.items()}, {
        "member": ["conclave"],
        "archive": ["conclave", "backup", "--serve", "--to=s3://bucket/prod", "--encrypt-to=age1a", "--encrypt-to=ssh-ed25519 b",
                    "--keep=7", "--interval=24h", "--compress=true", "--archive=true"],
        "restore": ["conclave", "restore", "s3://bucket/old", "--to=2000000000", "--identity=/etc/conclave-identity/backup.key"]})
    allowed = render(restore={"location": "s3://bucket/old", "allowOlderUsers": True}).containers()["restore"]
    expect("a restore with older users", allowed["args"], ["s3://bucket/old", "--allow-older-users"])
    expect("the restore's credentials", containers["restore"]["envFrom"], [{"secretRef": {"name": "bucket", "optional": True}}])


@options(needs=NEEDS)
def test_conventions():
    toleration, volume = {"key": "dedicated", "operator": "Exists"}, {"name": "extra", "emptyDir": {}}
    objects = render(**EVERYTHING, commonLabels={"team": "a"}, podLabels={"app.kubernetes.io/name": "other"}, spread="required",
                     image={"repository": "registry.example/c", "tag": "1"}, imagePullSecrets=[{"name": "pull"}], tolerations=[toleration],
                     extraVolumes=[volume], extraEnv=[{"name": "TZ", "value": "UTC"}], podSecurityContext={"runAsUser": 1000680000})
    expect("objects without the common label", [key for key, one in objects.items() if one["metadata"]["labels"].get("team") != "a"], [])
    pod, member = objects.template()["spec"], objects.containers()["member"]
    expect("the pod", (pod["imagePullSecrets"], pod["tolerations"], pod["volumes"][-1], pod["securityContext"]["runAsUser"]),
           ([{"name": "pull"}], [toleration], volume, 1000680000))
    expect("the member", (member["image"], member["env"][-1]), ("registry.example/c:1", {"name": "TZ", "value": "UTC"}))
    selector = objects["StatefulSet", NAME]["spec"]["selector"]
    proxy = objects["DaemonSet", f"{NAME}-proxy"]["spec"]["template"]
    expect("whether it selects members and proxies",
           [selector["matchLabels"].items() <= one["metadata"]["labels"].items() for one in (objects.template(), proxy)], [True, False])
    expect("the other selectors", [objects["PodDisruptionBudget", NAME]["spec"]["selector"], {"matchLabels": objects["Service", NAME]["spec"]["selector"]},
                                   pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"]], [selector] * 3)
    expect("names that are too long", [name for _, name in render(**EVERYTHING, fullnameOverride="n" * 70) if len(name) > 63], [])


@options(needs=NEEDS)
def test_proxies_without_logins_need_named_clients():
    values = GITOPS | {"auth": {"enabled": False}, "proxy": {"enabled": True, "existingSecret": "p"},
                       "tls": {"peer": {"existingSecret": "peer"}, "client": {"existingSecret": "client", "requireCertificates": True}}}
    labels = {"matchLabels": {"app": "a"}}
    named = [{"podSelector": labels, "namespaceSelector": {}}, {"namespaceSelector": labels}, {"ipBlock": {"cidr": "10.0.0.0/24"}},
             {"podSelector": {"matchExpressions": [{"key": "app", "operator": "Exists"}]}}]
    unnamed = [{"namespaceSelector": {}}, {"podSelector": {"matchLabels": {}}}, {"ipBlock": {"cidr": "0.0.0.0/0"}}]
    for policy in {"enabled": True}, {"clients": named}, *({"enabled": True, "clients": [*named, one]} for one in unnamed):
        expect_refusal(helm("template", "store", CHART, values=values | {"networkPolicy": policy}), "would open the cluster")
    for clients in named, []:
        objects = render(**values, networkPolicy={"enabled": True, "clients": clients})
        expect("whether the proxies have a policy", ("NetworkPolicy", f"{NAME}-proxy") in objects)


@options(needs=NEEDS)
def test_network_policy_without_clients_admits_only_the_release():
    spec = render(networkPolicy={"enabled": True, "clients": [], "scrapers": []})["NetworkPolicy", f"{NAME}-member"]["spec"]
    expect("who reaches which port", [([peer["podSelector"]["matchLabels"]["app.kubernetes.io/component"] for peer in rule["from"]],
                                       [port["port"] for port in rule["ports"]]) for rule in spec["ingress"]],
           [(["member"], [2379, 2380, 2381]), (["proxy"], [2379])])


@options(needs=NEEDS)
def test_alerts_are_the_manuals():
    objects = render(**EVERYTHING)
    job = objects["ServiceMonitor", NAME]["spec"]["endpoints"][0]["relabelings"][0]["replacement"]
    rules = objects["PrometheusRule", NAME]["spec"]["groups"][0]["rules"]
    original = parse((TOP / "docs/monitoring/alerts.yml").read_text())[0]["groups"][0]["rules"]
    expect("the job", job, f"conclave/{NAMESPACE}/{NAME}")
    expect("the rules", [(rule["alert"], rule["expr"]) for rule in rules],
           [(rule["alert"], rule["expr"].replace('job=~"conclave.*"', f'job="{job}"')) for rule in original])
    expect("advice for hosts", re.findall(r"systemctl|journalctl|LimitNOFILE|that host|an SSD of its own|db.kept|backup --to", json.dumps(rules)), [])


@options(needs=[*NEEDS, "packages:prometheus"])
def test_alerts_for_pods_that_are_no_targets():
    job = f"conclave/{NAMESPACE}/{NAME}"
    tests = [{"interval": "1m", "input_series": [{"series": f'up{{job="{job}",instance="{i}"}}', "values": "1+0x10"} for i in range(pods)],
              "promql_expr_test": [{"expr": 'count by (alertname, job) (ALERTS{alertstate="firing"})', "eval_time": "8m",
                                    "exp_samples": [{"labels": f'{{alertname="Conclave{name}",job="{job}"}}', "value": 1} for name in names]}]}
             for pods, names in enumerate([["PodMissing", "TooFewPods"], ["PodMissing", "TooFewPods"], ["PodMissing"], []])]
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "rules.yml").write_text(json.dumps(render(**EVERYTHING)["PrometheusRule", NAME]["spec"]), encoding="utf-8")
        Path(directory, "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}), encoding="utf-8")
        done = subprocess.run(["promtool", "test", "rules", f"{directory}/test.yml"], capture_output=True, text=True, check=False)
    expect(f"the status of promtool, which says {done.stdout}{done.stderr}", done.returncode, 0)


@options(needs=NEEDS)
def test_notes():
    done = helm("install", "store", CHART, "--dry-run=client", values=GITOPS)
    notes = done.stdout.partition("NOTES:")[2]
    expect(f"what the notes lack: {notes}{done.stderr}", [part for part in (
        f"https://{NAME}.{NAMESPACE}.svc.cluster.local:2379", "get secret root ", "get secret client ",
        f"port-forward service/{NAME} 2379", "https://localhost:2379/console/") if part not in notes], [])
