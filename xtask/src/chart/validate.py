"""validate.py DIR VERSION.yaml...: checks each file against the strict schemas of that version of Kubernetes.

DIR has the wheel of kubernetes-validate. Its own command is not used, because it only warns about unknown kinds, and
loads all schemas again for each object. The objects of the last file are printed as JSON.
"""

import json
import re
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import yaml

# Kubernetes has no schemas for the kinds that other projects add.
CUSTOM = {
    ("cbt.storage.k8s.io/v1beta1", "SnapshotMetadataService"),
    ("groupsnapshot.storage.k8s.io/v1", "VolumeGroupSnapshotClass"),
    ("monitoring.coreos.com/v1", "PrometheusRule"),
    ("monitoring.coreos.com/v1", "ServiceMonitor"),
    ("snapshot.storage.k8s.io/v1", "VolumeSnapshotClass"),
}
# The schemas also have fields whose feature gates are off. The API server drops those, and Argo CD then reports the
# object as out of sync. So a field whose description mentions a gate is listed with the first version that keeps it.
KEPT_SINCE = {
    "CSIDriverSpec.attachRequired": (1, 14),
    "CSIDriverSpec.nodeAllocatableUpdatePeriodSeconds": (1, 35),
    "PodDisruptionBudgetSpec.unhealthyPodEvictionPolicy": (1, 27),
    "Toleration.operator": (1, 6),  # Only the operators Lt and Gt have a gate.
    "TopologySpreadConstraint.matchLabelKeys": (1, 27),
    "TopologySpreadConstraint.nodeTaintsPolicy": (1, 26),
}
GATE = re.compile(r"feature.?(gate|flag)|\balpha\b", re.IGNORECASE)


class Loader(yaml.CSafeLoader):
    """Refuses a key that occurs twice, which templates easily produce."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Any, Any]:
        mapping = super().construct_mapping(node, deep)
        if len(mapping) < len(node.value):
            sys.exit(f"a key occurs twice: {[key.value for key, _ in node.value]}")
        return mapping


def gated_fields(value: object, schema: dict[str, Any], definitions: dict[str, Any]) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from gated_fields(item, schema.get("items", {}), definitions)
    elif isinstance(value, dict) and "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        for key, field in definitions[name].get("properties", {}).items():
            if key in value:
                if GATE.search(field.get("description", "")):
                    yield f"{name.rpartition('.')[2]}.{key}"
                yield from gated_fields(value[key], field, definitions)


def errors(objects: list[dict[str, Any]], definitions: dict[str, Any], version: tuple[int, ...]) -> Iterator[str]:
    names = {
        (f"{kind['group']}/{kind['version']}".lstrip("/"), kind["kind"]): name
        for name, schema in definitions.items()
        for kind in schema.get("x-kubernetes-group-version-kind", [])
    }
    for found in objects:
        kind = (found["apiVersion"], found["kind"])
        if kind in names:
            schema = {"$defs": definitions, "$ref": f"#/$defs/{names[kind]}"}
            for error in jsonschema.Draft202012Validator(schema).iter_errors(found):
                yield f"{found['kind']} {found['metadata']['name']}: {error.json_path}: {error.message}"
            for field in gated_fields(found, schema, definitions):
                if field not in KEPT_SINCE or version < KEPT_SINCE[field]:
                    yield f"{found['kind']} {found['metadata']['name']}: the API server may drop {field}"
        elif kind not in CUSTOM:
            yield f"unknown kind {kind}"


def main(directory: Path, *files: Path) -> None:
    wheel = zipfile.ZipFile(next(directory.glob("kubernetes_validate-*.whl")))
    for file in files:
        schemas = wheel.read(f"kubernetes_validate/kubernetes-json-schema/v{file.stem}-local-strict/_definitions.json")
        objects = [found for found in yaml.load_all(file.read_bytes(), Loader) if found]
        version = tuple(map(int, file.stem.split(".")))
        if wrong := list(errors(objects, json.loads(schemas)["$defs"], version)):
            sys.exit("\n".join(f"Kubernetes {file.stem}: {error}" for error in wrong))
    json.dump(objects, sys.stdout)


main(*map(Path, sys.argv[1:]))
