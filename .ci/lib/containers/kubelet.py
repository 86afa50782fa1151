"""Stands in for the kubelets, DNS and kube-proxy of one Kubernetes namespace: runs the pods that the scheduler has placed.

Usage: kubelet.py WORK NAMESPACE

It takes commands, variables, volumes, users and probes from each pod, and reports the pod's status to the API server.
It prints one line for each event of a broker, and never restarts a container, so that a crash fails the check.
WORK/POD.pid has the process id of a broker, a function worker or a link.
"""

import base64
import json
import os
import re
import ssl
import subprocess
import sys
import threading
import time
import traceback
import urllib.error
import urllib.request
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from container_runtime import Container, Image, Mount, Network, forward, make_directory

Json = dict[str, Any]
WORK, NAMESPACE = Path(sys.argv[1]), sys.argv[2]
NODES_ADDRESS = "10.77.0.1"
# As the kubelet's probes do, this skips the verification of certificates.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


def api(path: str, method: str = "GET", body: Json | None = None) -> Json:
    headers = {"Authorization": f"Bearer {(WORK / 'token').read_text().strip()}"}
    headers["Content-Type"] = "application/merge-patch+json" if method == "PATCH" else "application/json"
    url = f"https://127.0.0.1:6443/api/v1/namespaces/{NAMESPACE}/{path}"
    request = urllib.request.Request(url, json.dumps(body).encode() if body else None, headers, method=method)
    with urllib.request.urlopen(request, context=TLS) as response:
        result: Json = json.load(response)
        return result


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)


class Pod:
    def __init__(self, manifest: Json, network: Network) -> None:
        self.metadata, self.spec = manifest["metadata"], manifest["spec"]
        self.name: str = self.metadata["name"]
        self.log = WORK / f"{self.name}.log"
        self.network, self.endpoint = network, network.attach()
        self.image = Image(WORK / "root")
        self.is_ready = False
        self.deleted = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    def port(self, name: str) -> int:
        return next(int(port["containerPort"]) for port in self.spec["containers"][0]["ports"] if port["name"] == name)

    def field(self, path: str) -> str:
        if label := re.fullmatch(r"metadata\.labels\['(.*)'\]", path):
            return str(self.metadata["labels"].get(label[1], ""))
        return {"metadata.name": self.name}[path]

    def volume(self, name: str) -> Path:
        volume = next(volume for volume in self.spec["volumes"] if volume["name"] == name)
        group = self.spec["securityContext"]["fsGroup"]
        if claim := volume.get("persistentVolumeClaim"):
            bound = api(f"persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            directory = make_directory(WORK / "volumes" / bound, f"0:{group}")
            (directory / "lost+found").mkdir(mode=0o700, exist_ok=True)
            directory.chmod(0o2770)
            return directory
        if source := volume.get("secret"):
            files = {key: base64.b64decode(value) for key, value in api(f"secrets/{source['secretName']}")["data"].items()}
        else:
            source = volume["configMap"]
            files = {key: value.encode() for key, value in api(f"configmaps/{source['name']}")["data"].items()}
        if items := source.get("items"):
            files = {item["path"]: files[item["key"]] for item in items}
        directory = make_directory(WORK / "volumes" / self.metadata["uid"] / name, "0:0")
        for key, content in files.items():
            (directory / key).write_bytes(content)
            os.chown(directory / key, 0, group)
            (directory / key).chmod(source["defaultMode"])
        return directory

    def start(self, spec: Json) -> subprocess.Popen[bytes]:
        variables: dict[str, str] = {}
        for entry in spec["env"]:
            source = entry.get("valueFrom")
            variables[entry["name"]] = self.field(source["fieldRef"]["fieldPath"]) if source else expand(entry["value"], variables)
        mounts = [Mount(self.network.hosts, "/etc/hosts", True)]
        mounts += [Mount(self.volume(m["name"]), m["mountPath"], m.get("readOnly", False)) for m in spec.get("volumeMounts", [])]
        user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        host_name = self.spec.get("hostname", self.name)
        container = Container(self.image.root, self.endpoint, host_name, user, self.image.environment | variables, mounts)
        return container.start([expand(word, variables) for word in spec["command"] + spec.get("args", [])], self.log)

    def report(self, phase: str, is_ready: bool = False) -> None:
        self.is_ready = is_ready
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        api(f"pods/{self.name}/status", "PATCH", {"status": {"phase": phase, "conditions": [condition]}})

    def print_event(self, event: str) -> None:
        """Writes the line in one call: `print` writes each word separately, so the lines of two pods could mix."""
        os.write(sys.stdout.fileno(), f"{self.name} {event}\n".encode())

    def probe(self, probe: Json) -> bool:
        get = probe["httpGet"]
        host = f"[{self.endpoint.address}]" if ":" in self.endpoint.address else self.endpoint.address
        url = f"{get['scheme'].lower()}://{host}:{self.port(get['port'])}{get['path']}"
        try:
            with urllib.request.urlopen(url, timeout=probe["timeoutSeconds"], context=TLS):
                return True
        except OSError:
            return False

    def run_job(self) -> bool:
        self.report("Running")
        return all(self.start(spec).wait() == 0 for spec in self.spec.get("initContainers", []) + self.spec["containers"])

    def run_worker(self) -> bool:
        (spec,) = self.spec["containers"]
        process = self.start(spec)
        (WORK / f"{self.name}.pid").write_text(str(process.pid))
        self.report("Running", is_ready=True)
        while not self.deleted.wait(0.5):
            if process.poll() is not None:
                raise RuntimeError(f"{self.name} exited with {process.returncode}")
        process.terminate()
        if process.wait(self.spec["terminationGracePeriodSeconds"]) != 0:
            raise RuntimeError(f"{self.name} exited with {process.returncode} after SIGTERM")
        return True

    def run_broker(self) -> bool:
        (spec,) = self.spec["containers"]
        readiness, liveness = spec["readinessProbe"], spec["livenessProbe"]
        process = self.start(spec)
        (WORK / f"{self.name}.pid").write_text(str(process.pid))
        self.report("Running")
        last_live = started = time.monotonic()
        while not self.deleted.wait(readiness["periodSeconds"]) and process.poll() is None:
            if self.probe(liveness):
                last_live = time.monotonic()
            if time.monotonic() - started < readiness.get("initialDelaySeconds", 0):
                continue
            if (is_ready := self.probe(readiness)) != self.is_ready:
                self.print_event("ready" if is_ready else "unready")
                self.report("Running", is_ready)
            if is_ready and time.monotonic() - last_live > readiness["timeoutSeconds"] + liveness["timeoutSeconds"]:
                self.print_event("failed its liveness probe")
        if process.poll() is None:
            self.print_event("stopping")
            self.terminate(process, readiness)
        self.report("Running")
        self.print_event(f"exited {process.wait(0)}")
        self.deleted.wait()
        return process.returncode == 0

    def terminate(self, process: subprocess.Popen[bytes], readiness: Json) -> None:
        """Sends SIGTERM, and waits for at most the grace period. The pod stays ready until its probe fails."""
        process.terminate()
        deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        while process.poll() is None and time.monotonic() < deadline:
            if self.is_ready and not self.probe(readiness):
                self.report("Running")
            time.sleep(0.1)

    def run(self) -> None:
        runners = {"job": self.run_job, "function-worker": self.run_worker, "link": self.run_worker, "broker": self.run_broker}
        succeeded = runners[self.metadata["labels"]["app.kubernetes.io/component"]]()
        self.report("Succeeded" if succeeded else "Failed")
        self.deleted.wait()
        self.network.detach(self.endpoint)
        try:
            api(f"pods/{self.name}", "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}})
        except urllib.error.HTTPError as error:
            # The API server deletes a finished pod by itself.
            if error.code not in (404, 409):
                raise


class Services:
    """Resolves the names of Services and pods, and forwards node ports."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.node_ports: dict[int, tuple[str, int] | None] = {}

    def forward_node_port(self, number: int) -> None:
        forward((NODES_ADDRESS, number), lambda: self.node_ports[number])

    def update(self, pods: list[Pod]) -> None:
        # A Service's own address never changes, so no cache delays the changes of its endpoints.
        records = [("nodes.test", NODES_ADDRESS)]
        pod_names: dict[str, str] = {}
        node_ports = dict.fromkeys(self.node_ports)
        for service in api("services")["items"]:
            name, spec = service["metadata"]["name"], service["spec"]
            domain = f"{name}.{NAMESPACE}.svc.cluster.local"
            for pod in pods:
                is_selected = spec["selector"].items() <= pod.metadata["labels"].items()
                is_serving = pod.is_ready and not pod.deleted.is_set()
                if not is_selected or not (is_serving or spec.get("publishNotReadyAddresses")):
                    continue
                records.append((domain, pod.endpoint.address))
                if spec["clusterIP"] == "None" and pod.spec["subdomain"] == name:
                    pod_names[f"{pod.spec['hostname']}.{domain}"] = pod.endpoint.address
                for port in spec["ports"]:
                    if "nodePort" in port:
                        node_ports[port["nodePort"]] = (pod.endpoint.address, pod.port(port["targetPort"]))
        new_ports, self.node_ports = node_ports.keys() - self.node_ports.keys(), node_ports
        for number in new_ports:
            self.forward_node_port(number)
        self.network.publish(pod_names, records)


def exit_on_error(failure: threading.ExceptHookArgs) -> None:
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main() -> None:
    threading.excepthook = exit_on_error
    network = Network(WORK / "hosts")
    services = Services(network)
    pods: dict[str, Pod] = {}
    while True:
        manifests = {item["metadata"]["uid"]: item for item in api("pods")["items"] if "nodeName" in item["spec"]}
        for uid in manifests.keys() - pods.keys():
            pods[uid] = Pod(manifests[uid], network)
            pods[uid].thread.start()
        for uid, pod in pods.items():
            if uid not in manifests or "deletionTimestamp" in manifests[uid]["metadata"]:
                pod.deleted.set()
        services.update([pod for pod in pods.values() if pod.thread.is_alive()])
        time.sleep(0.5)


if __name__ == "__main__":
    main()
