"""The reference of the service `Cluster` and of the types that it reaches, in Markdown."""

import re
import sys
from pathlib import Path
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorSet, SourceCodeInfo
from google.protobuf.message import Message

Locations = dict[tuple[int, ...], SourceCodeInfo.Location]

TITLE = "gRPC methods and messages"
PACKAGE = ".quoin.v1"
# Where the managers declare who may call each method.
AUDIENCES = {
    "crates/control/cluster-manager/src/member/request.rs": r"(\w+)\(v1::\w+\) -> .*, (\w+), \w+;",
    "crates/control/manager-shell/src/callers.rs": r'Cluster/(\w+)" => Audience::(\w+)',
}
ROLES = {
    "Viewers": "every role",
    "Readers": "admin, controller, gateway, mover",
    "Mounters": "admin, controller, gateway",
    "Controllers": "admin, controller",
    "Borrowers": "admin, controller, or a gateway for the temporary volumes of its mounts",
    "Admins": "admin",
    "KnownAdmins": "admin",
    "Auditors": "admin",
    "Machines": "admin, or a machine's gateway",
    "Owners": "admin, or the gateway of the node's machine",
    "Hosts": "admin, gateway, mover, storage-node",
}
# The fields of descriptors that hold further declarations.
CHILDREN = {"service", "method", "message_type", "nested_type", "field", "enum_type", "value"}


def prose(comment: str) -> str:
    """Puts a comment on one line. Only its backticks are markup."""
    return re.sub(r"(`.*?`)|[<*~\[]", lambda found: found[1] or "\\" + found[0], " ".join(comment.split()))


class Api:
    def __init__(self, descriptors: Path) -> None:
        self.declarations: dict[str, Any] = {}
        self.comments: dict[str, str] = {}
        self.reached: list[str] = []
        for file in FileDescriptorSet.FromString(descriptors.read_bytes()).file:
            self.collect(file, PACKAGE, (), {tuple(at.path): at for at in file.source_code_info.location})

    def collect(self, parent: Message, scope: str, path: tuple[int, ...], locations: Locations) -> None:
        for field, children in parent.ListFields():
            for index, child in enumerate(children if field.name in CHILDREN else []):
                name = f"{scope}.{child.name}"
                own = (*path, field.number, index)
                self.declarations[name] = child
                if at := locations.get(own):
                    self.comments[name] = prose(at.leading_comments + at.trailing_comments)
                self.collect(child, name, own, locations)

    def link(self, name: str) -> str:
        if name not in self.reached:
            self.reached.append(name)
        short = name.removeprefix(f"{PACKAGE}.")
        return f"[{short}](#type-{short})"

    def type_of(self, field: FieldDescriptorProto) -> str:
        declared = self.declarations.get(field.type_name)
        if isinstance(declared, DescriptorProto) and declared.options.map_entry:
            return "map of " + " to ".join(map(self.type_of, declared.field))
        label = "repeated " if field.label == field.LABEL_REPEATED else "optional " if field.proto3_optional else ""
        scalar = field.Type.Name(field.type).removeprefix("TYPE_").lower()
        return label + (self.link(field.type_name) if declared else scalar)

    def methods(self) -> list[str]:
        audiences = dict(pair for file, form in AUDIENCES.items() for pair in re.findall(form, Path(file).read_text()))
        service = f"{PACKAGE}.Cluster"
        blocks = []
        for method in self.declarations[service].method:
            roles = ROLES.get(audiences.get(method.name, ""))
            if not roles:
                sys.exit(f"{__file__}: AUDIENCES and ROLES do not say who may call {method.name}")
            types = f"{self.link(method.input_type)} → {self.link(method.output_type)}"
            comment = self.comments[f"{service}.{method.name}"] or self.comments[method.input_type]
            blocks += [f"### {method.name}", f"{types}<br>Roles: {roles}", comment]
        return blocks

    def describe(self, name: str) -> str:
        declared = self.declarations[name]
        rows = []
        if isinstance(declared, DescriptorProto):
            for field in declared.field:
                kind = self.type_of(field)
                if field.HasField("oneof_index") and not field.proto3_optional:
                    kind += f", in oneof `{declared.oneof_decl[field.oneof_index].name}`"
                rows.append((field.name, kind))
        else:
            rows = [(value.name, value.number) for value in declared.value]
        lines = [f"- **`{member}`** ({kind}) {self.comments[f'{name}.{member}']}" for member, kind in rows]
        members = "\n".join(lines) or "It has no fields."
        short = name.removeprefix(f"{PACKAGE}.")
        return f"### {short} {{#type-{short}}}\n\n{self.comments[name]}\n\n{members}"


def reference(descriptors: Path) -> str:
    api = Api(descriptors)
    methods = api.methods()
    api.link(f"{PACKAGE}.Refusal")
    # The list grows as types are described.
    types = sorted(api.describe(name) for name in api.reached)
    intro = "This is the service `quoin.v1.Cluster`. See [how to call it](../../../docs/reference/api.md)."
    return "\n\n".join([f"# {TITLE}", intro, "## Methods", *methods, "## Messages and enums", *types])
