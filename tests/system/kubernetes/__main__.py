"""Tests the Helm chart and its sample, with the commands of docs/kubernetes.md.

    kubernetes [--keep] [rendering|chart|sample]...

    rendering   what the chart renders and refuses, and that config/kubernetes-etcd.yaml is current
    chart       a release on Kubernetes' own control plane, under load and with a ledger (scenarios.py)
    sample      the same for the sample

By default it runs all parts, at the same time. The last two need root and Debian, and each has its own network, mount and
process namespaces. It installs Kubernetes' programs with micromamba. Logs are kept after a failure, and with --keep.
Environment: THALWEG_SERVER, THALWEG, THALWEG_LOADGEN, THALWEG_CACHE, TMPDIR.

The traps of running Kafka on Kubernetes, and their tests:

- A preStop hook cannot refuse anything: an_evicted_pod_waits_for_a_broker_that_is_copying. The budget refuses, and the hook
  covers only what the budget cannot see. Its limit is in the manual.
- Readiness is a latch of one broker: the same test. A broker that copies is unready, and the others stay ready.
- Updates ignore the budget: an_update_waits_for_a_broker_that_is_down, and
  an_update_goes_on_without_a_broker_whose_replicas_are_restored.
- Drains need a budget of 0, or a webhook: that does not apply, because without an operator to move the pod no drain would end.
  The first test and the part `sample` evict pods under a budget of 1.
- Pods that are down go first, the controller goes last, and no recovery is interrupted:
  an_update_waits_for_a_broker_that_is_down, and a_broken_update_spares_a_starting_broker_then_stops_one_and_is_rolled_back.
- A broker is emptied before it goes: a_scale_down_empties_the_broker_first_or_is_refused. A refusal holds back the whole upgrade,
  which is Helm's unit of change. All brokers share one Secret, so none loses its own.
- Releasing a claim is opt-in: the chart releases none. Release.lose_volume follows the manual's steps for both kinds of pod.
- etcd needs an operator too: an_etcd_pod_that_loses_its_volume_comes_back, and
  two_empty_etcd_members_wait_until_a_snapshot_is_restored. Snapshots and defragmentation are not scheduled.
- Racks from the first day: racks_are_zones_and_each_broker_has_an_external_name, with both sources of the zone.
- Each broker has an external address in its certificate: the same test. The load uses and verifies those addresses.
- Certificates and authorities change: a_renewed_secret_is_served_without_a_restart, between the updates that trust and distrust.
- Nothing restarts without need: a_new_user_restarts_no_pod_and_needs_acls, a_new_broker_is_filled_and_restarts_no_other, and
  a_new_chart_version_or_more_brokers_change_no_pod. The chart leaves dynamic settings to kafka-configs.sh.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from system.harness.broker import ROOT, HarnessError
from system.kubernetes import images, rendering, sample, scenarios
from system.kubernetes.cluster import Cluster
from system.kubernetes.programs import Installed

ON_CLUSTER = {"chart": scenarios.run_all, "sample": sample.run_all}
PARTS = ["rendering", *ON_CLUSTER]


def isolate(part: str, home: Path) -> subprocess.Popen[bytes]:
    """Starts a part as the first process of new namespaces, so that it reaches nothing else, and nothing outlives it."""
    if os.geteuid() != 0:
        raise HarnessError(f"the part `{part}` needs root, for its namespaces")
    images.base()
    home.mkdir()
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    command = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
               sys.executable, "-B", "-m", "system.kubernetes", "--inside", str(home), part]
    return subprocess.Popen(command, env=environment | {"PYTHONPATH": str(ROOT / "tests")})


def run(parts: list[str], home: Path) -> int:
    installed = Installed.install()
    os.environ["PATH"] = os.pathsep.join([installed.helm, installed.cluster, installed.etcd, os.environ["PATH"]])
    # No command may reach a cluster or the settings of the user.
    os.environ |= {"KUBECONFIG": os.devnull, **{f"HELM_{kind}_HOME": str(home / "helm") for kind in ("CACHE", "CONFIG", "DATA")}}
    started = [isolate(part, home / part) for part in ON_CLUSTER if part in parts]
    if "rendering" in parts:
        rendering.run_all(home)
    codes = [process.wait() for process in started]
    return int(any(codes))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", choices=PARTS)
    parser.add_argument("--keep", action="store_true", help="keep data and logs")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.inside and os.getpid() != 1:
        parser.error("--inside is only for the test's own namespaces")
    home, code = options.inside or Path(tempfile.mkdtemp(prefix="thalweg-kubernetes.")), 1
    try:
        if options.inside:
            ON_CLUSTER[options.parts[0]](Cluster(home))
            return 0
        code = run(options.parts or PARTS, home)
    except (HarnessError, subprocess.TimeoutExpired) as error:
        print(f"kubernetes: {error}", file=sys.stderr)
    finally:
        if not options.inside:
            if code or options.keep:
                print(f"data and logs are in {home}")
            else:
                shutil.rmtree(home)
    return code


if __name__ == "__main__":
    sys.exit(main())
