"""What the chart renders and what it refuses. This needs no cluster."""

import json
import re
import textwrap
from pathlib import Path

from system.harness.broker import ROOT
from system.harness.shell import expect
from system.kubernetes.control_plane import Object
from system.kubernetes.programs import CHART, PAGE, run

EXTERNAL = "external.enabled=true,external.domain=kafka.example.org"
# Each is an argument of --set, with a part of the fix.
REFUSED = {
    "replica=5": "Use one of: env, etcd,",
    "tls.secret=own": "no value tls.secret. Use one of: authorities, files, issuer, secretName, subject",
    "replicas=three": "a whole number",
    "replicas=2": "Set replicas to 3 or more",
    "etcd.replicas=4": "Set etcd.replicas to 3 or 5",
    "racks=false": "Set it to a map",
    "racks.enabled=no": "true or false",
    "racks.source=label": "one of: auto, pod, node",
    "storage.size=100": "a size with a unit",
    "image.tag=5": "--set-string",
    "image.repository=thalweg:1": "Put the tag into image.tag",
    "podAnnotations.restart=1": "a map of strings",
    "logins.superUsers=admin": "a list",
    "terminationGracePeriodSeconds=30": "180 or more",
    "settings.num.partitions=3": "a backslash before each dot",
    r"settings.broker\.rack=a": "Use racks.enabled",
    "settings.listeners=PLAINTEXT://:9092": "Use external.*",
    "env[0].name=KAFKA_CFG_LOG_DIRS": "Remove KAFKA_CFG_LOG_DIRS from env",
    "env[0].name=KAFKA_MIN_INSYNC_REPLICAS": "Remove it from env",
    "env[0].value=1": "{name: NAME, value: VALUE}",
    r"settings.min\.insync\.replicas=3": "larger than min.insync.replicas",
    r"settings.default\.replication\.factor=4": "Lower it, or raise replicas",
    "tls.subject=thalweg": "such as O=thalweg",
    "tls.subject=CN=broker": "Issue the certificate without one",
    "tls.authorities=ca.pem": "--set-file",
    "tls.files.key=/etc/tls.key": "without a directory",
    "tls.issuer.name=own,tls.subject=OU=kafka": "an organization",
    "tls.issuer.name=own,tls.files.key=key.pem": "Remove tls.files",
    "tls.files.listenerAuthorities=all.crt": "set logins.method=certificate",
    "logins.method=certificate": "set tls.files.listenerAuthorities",
    "logins.method=certificate,tls.files.listenerAuthorities=all.crt": "write CN=admin",
    "logins.method=certificate,tls.files.listenerAuthorities=all.crt,logins.secretName=users": "set logins.method=scram",
    "logins.superUsers={User:admin}": "without `User:`",
    "external.enabled=true": "Set external.domain",
    EXTERNAL: "Set external.sourceRanges",
    f"{EXTERNAL},external.type=NodePort": "one of: LoadBalancer, ClusterIP",
    f"{EXTERNAL},external.type=ClusterIP,external.port=70000": "from 1 to 65535",
    f"{EXTERNAL},external.type=ClusterIP,external.sourceRanges={{10.0.0.0/8}}": "restrict the clients in your gateway",
    "monitoring.alerts=true": "Set monitoring.scrape=true",
}


def render(*options: object, chart: Path = CHART) -> dict[str, Object]:
    """The objects by KIND/NAME. kubectl converts them to JSON."""
    text = run("helm", "template", "thalweg", chart, "-n", "kafka", *options)
    stream = run("kubectl", "patch", "--local", "-f", "-", "--type=merge", "-p", "{}", "-o", "json", feed=text)
    objects = json.loads("[" + re.sub(r"^\}\n\{", "},{", stream, flags=re.MULTILINE) + "]")
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}


def templates(objects: dict[str, Object]) -> list[Object]:
    return [objects[f"StatefulSet/{name}"]["spec"]["template"] for name in ("thalweg", "thalweg-etcd")]


def the_sample_and_the_version_are_current(_home: Path) -> None:
    run(ROOT / "scripts/dev/render-kubernetes-sample", "--check")
    run("helm", "lint", "--strict", CHART)
    version = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[0]
    found = re.findall("^(?:appV|v)ersion: (.*)", (CHART / "Chart.yaml").read_text(), re.MULTILINE)
    expect(f"Chart.yaml has the version {version}", found == [version] * 2, found)


def bad_values_are_refused_with_the_fix(_home: Path) -> None:
    for option, fix in REFUSED.items():
        said = run("helm", "template", "thalweg", CHART, "--set", option, code=1)
        expect(f"{option} is refused with {fix!r}", fix in said, said)
    for name, fix in (("1st", "begin with a letter"), ("no", "another name")):
        said = run("helm", "template", name, CHART, code=1)
        expect(f"the release {name} is refused with {fix!r}", fix in said, said)


def every_value_has_an_effect(_home: Path) -> None:
    toleration, base = "tolerations[0].operator=Exists", f"{EXTERNAL},external.sourceRanges={{10.0.0.0/8}},monitoring.scrape=true"
    pod = ("nodeSelector.pool=a", toleration)
    stateful = (*pod, "priorityClassName=high", "podAnnotations.a=b", "resources.limits.memory=9Gi", "storage.size=1Ti",
                "storage.className=fast", "replicas=5")
    options = (*stateful, *(f"etcd.{one}" for one in (*stateful, "image=own")),
               *(f"hooks.{one}" for one in (*pod, "kubectlImage=own")), "image.tag=next",
               "image.pullPolicy=Always", "image.pullSecrets={own}", "env[0].name=A", "separateNodes=false",
               "seccompProfile=seccomp.json", "terminationGracePeriodSeconds=600", "racks.enabled=false", "tls.secretName=own",
               "tls.subject=O=own", "logins.secretName=own", "logins.acls=false", "logins.superUsers={own}", "external.port=443",
               "external.annotations.a=b", "monitoring.labels.a=b")
    plain = render("--set", base)
    for option in options:
        expect(f"{option} changes an object", render("--set", f"{base},{option}") != plain, "no change")


def settings_reach_the_broker_unchanged(home: Path) -> None:
    values = home / "settings.json"
    values.write_text(json.dumps({"settings": {"log.retention.ms": 604800000, "log.cleaner.min.cleanable.ratio": 0.25,
                                               "listener.name.sasl_ssl.scram-sha-512.x": "a\\b$(POD_NAME)"}}))
    (broker,) = templates(render("-f", values))[0]["spec"]["containers"]
    found = {one["name"]: one.get("value") for one in broker["env"]}
    wanted = {"KAFKA_LOG_RETENTION_MS": "604800000", "KAFKA_LOG_CLEANER_MIN_CLEANABLE_RATIO": "0.25",
              "KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___512_X": "a\\\\b$$(POD_NAME)"}
    expect(f"the variables include {wanted}", wanted.items() <= found.items(), found)


def a_new_chart_version_or_more_brokers_change_no_pod(home: Path) -> None:
    run("helm", "package", CHART, "--version", "99.0.0", "--destination", home)
    later = render("--set", "replicas=5,monitoring.scrape=true,monitoring.alerts=true", chart=home / "thalweg-99.0.0.tgz")
    expect("the templates are the same", templates(later) == templates(render()), "a difference")
    expect("the archive has the alert rules", bool(later["PrometheusRule/thalweg"]["spec"]["groups"]), "none")


def only_old_kubernetes_needs_a_cluster_role(_home: Path) -> None:
    found = ["ClusterRole/thalweg:kafka:thalweg" in render("--kube-version", version)
             for version in ("1.34.3-eks-1", "1.35.0-gke.1")]
    expect("1.34 has one, and 1.35 has none", found == [True, False], found)


def the_examples_of_the_page_give_a_certificate_and_all_alerts(home: Path) -> None:
    values = home / "examples.yaml"
    values.write_text("".join(map(textwrap.dedent,
                                  re.findall(r"^ *```yaml\n(.*?)^ *```", PAGE.read_text(), re.MULTILINE | re.DOTALL))))
    objects = render("-f", values)
    (issue,) = re.findall(r"scripts/issue-certificate server (.*?)```", PAGE.read_text(), re.DOTALL)
    names = objects["Certificate/thalweg"]["spec"]["dnsNames"]
    expect("cert-manager gets the names of the page", names == run("bash", "-c", f"echo {issue}").split(), names)

    rules = home / "rules.json"
    rules.write_text(json.dumps(spec := objects["PrometheusRule/thalweg"]["spec"]))
    run(run(ROOT / "scripts/dev/install-linter", "promtool").strip(), "check", "rules", rules)
    found = {rule["alert"]: rule["expr"] for group in spec["groups"] for rule in group["rules"]}
    expect("every alert is there", list(found) == re.findall(r"- alert: (\w+)", (ROOT / "config/alerts.yml").read_text()),
           list(found))
    job = objects["PodMonitor/thalweg"]["spec"]["podMetricsEndpoints"][0]["relabelings"][0]["replacement"]
    for alert, expression in found.items():
        selectors = re.findall(r"\b(?:up|(?:thalweg|kafka)_\w+)\b(\{job=\"[^\"]*\")?", expression)
        expect(f"{alert} selects only the job {job}", set(selectors) == {f'{{job="{job}"'}, expression)


def a_scale_down_that_would_leave_the_zones_uneven_is_refused(_home: Path) -> None:
    def check(racks: str, code: int) -> str:
        brokers = [{"id": number, "rack": rack, "state": "running", "replicas": 1} for number, rack in enumerate(racks)]
        status = json.dumps({"brokers": brokers}, separators=(",", ":"))
        script = f". {CHART}/files/hook.sh; . {CHART}/files/scale.sh; admin() {{ echo '{status}'; }}; REPLICAS=3; check_zones 4"
        return run("bash", "-c", script, code=code)

    check("abca", 0)
    said = check("aabc", 1)
    expect("the refusal names the zones", all(count in said for count in ("a=2", "b=1", "c=0")), said)


def run_all(home: Path) -> None:
    for test in (the_sample_and_the_version_are_current, bad_values_are_refused_with_the_fix, every_value_has_an_effect,
                 settings_reach_the_broker_unchanged, a_new_chart_version_or_more_brokers_change_no_pod,
                 only_old_kubernetes_needs_a_cluster_role, the_examples_of_the_page_give_a_certificate_and_all_alerts,
                 a_scale_down_that_would_leave_the_zones_uneven_is_refused):
        test(home)
        print(test.__name__.replace("_", " "), flush=True)
