"""Generates the input schemas of DynamoDB operations from botocore's service model.

The output covers the operations that have no handwritten schema. `make generate` runs this script
and formats the output.
"""

import gzip
import json
import os
import re
from pathlib import Path

import botocore

OUTPUT = Path(__file__).resolve().parents[1] / "node/dynamo/src/input/generated.rs"

#: Operations with handwritten tables, which list members in the order of DynamoDB's violations.
HANDWRITTEN = set(
    "GetItem PutItem UpdateItem DeleteItem Query Scan BatchGetItem BatchWriteItem DescribeTable ListTables DeleteTable "
    "DescribeTimeToLive UpdateTimeToLive DescribeContinuousBackups ListTagsOfResource DescribeLimits DescribeEndpoints "
    "TransactGetItems TransactWriteItems ExecuteStatement BatchExecuteStatement ExecuteTransaction".split()
)
#: Overrides for where DynamoDB is stricter than the model or uses other messages. The keys of
#: `RULES` are (structure, member), or (list, "") for the elements of a list.
KEY_SCHEMA = "&[{}Rule::MinLength(1), Rule::MaxLength({})]"
ARN = "&[Rule::NotNull, Rule::MaxLength(1024)]"
NAMED = '&[{}Rule::NameLength("{}"), Rule::Pattern]'
RULES = {
    ("CreateTableInput", "AttributeDefinitions"): "&[Rule::NotNull]",
    # An invalid name of a new table is reported like other violations. A missing name is reported
    # as by the operations below (paritysuite/dynamodb-conformance, `error-messages/createTable` and
    # `validation-ordering/createTable`, October 2026).
    ("CreateTableInput", "TableName"): "&[Rule::Required, Rule::Pattern, Rule::MinLength(3), Rule::MaxLength(255)]",
    ("CreateTableInput", "KeySchema"): KEY_SCHEMA.format("Rule::NotNull, ", 2),
    ("LocalSecondaryIndex", "KeySchema"): KEY_SCHEMA.format("Rule::NotNull, ", 2),
    # A global index's partition key and sort key each have up to four attributes.
    ("GlobalSecondaryIndex", "KeySchema"): KEY_SCHEMA.format("Rule::NotNull, ", 8),
    ("CreateGlobalSecondaryIndexAction", "KeySchema"): KEY_SCHEMA.format("Rule::NotNull, ", 8),
    ("UpdateTableInput", "TableName"): "&[Rule::Required, Rule::TableNameLength, Rule::Pattern]",
    # Observed on DynamoDB in October 2026 (ack-api-quirks, DDB-TABLE-457).
    ("SSESpecification", "KMSMasterKeyId"): "&[Rule::MinLength(1)]",
    ("CreateReplicationGroupMemberAction", "RegionName"): "&[]",
    ("ExportTableToPointInTimeInput", "TableArn"): ARN,
    **{(f"{operation}Input", "BackupArn"): ARN for operation in ("DescribeBackup", "DeleteBackup", "RestoreTableFromBackup")},
    **{(f"{operation}ContributorInsightsInput", "IndexName"): NAMED.format("", "IndexName") for operation in ("Describe", "Update")},
    **{
        (f"{operation}Input", "GlobalTableName"): NAMED.format("Rule::NotNull, ", "TableName")
        for operation in "CreateGlobalTable DescribeGlobalTable DescribeGlobalTableSettings UpdateGlobalTable UpdateGlobalTableSettings".split()
    },
    **{
        (f"{operation}Input", "TargetTableName"): NAMED.format("Rule::NotNull, ", "TableName")
        for operation in ("RestoreTableFromBackup", "RestoreTableToPointInTime")
    },
    # The operations validate these members themselves, with their own messages.
    ("CreateTableInput", "TableClass"): "&[]",
    ("UpdateTableInput", "TableClass"): "&[]",
    ("Tag", "Key"): "&[]",
    ("Tag", "Value"): "&[]",
    ("TagKeyList", ""): "&[]",
    ("ImportTableInput", "ClientToken"): r'&[Rule::NotNull, Rule::Matches(r"^[^\$]+$", patterns::no_dollar)]',
}
#: Members in the order in which DynamoDB reports their violations, as recorded by dynalite's tests.
#: Global indexes precede local ones (paritysuite/dynamodb-conformance,
#: `validation-ordering/createTable`). Other members follow in the model's order.
ORDER = {
    "CreateTableInput": "AttributeDefinitions TableName BillingMode ProvisionedThroughput KeySchema GlobalSecondaryIndexes LocalSecondaryIndexes",
    "UpdateTableInput": "TableName BillingMode ProvisionedThroughput GlobalSecondaryIndexUpdates",
    "ProvisionedThroughput": "WriteCapacityUnits ReadCapacityUnits",
    # ack-api-quirks, DDB-TABLE-457.
    "AttributeDefinition": "AttributeType AttributeName",
    "LocalSecondaryIndex": "Projection IndexName KeySchema",
    "GlobalSecondaryIndex": "Projection IndexName ProvisionedThroughput KeySchema",
    "CreateGlobalSecondaryIndexAction": "Projection IndexName ProvisionedThroughput KeySchema",
}
#: Enum values in the order of DynamoDB's error messages, from the same sources.
ENUMS = {
    "ScalarAttributeType": "B N S",
    "ProjectionType": "ALL INCLUDE KEYS_ONLY",
    # ack-api-quirks, DDB-TABLE-035, -457, DDB-IMPORT-009.
    "StreamViewType": "OLD_IMAGE KEYS_ONLY NEW_AND_OLD_IMAGES NEW_IMAGE",
    "ContributorInsightsMode": "THROTTLED_KEYS ACCESSED_AND_THROTTLED_KEYS",
    "InputCompressionType": "ZSTD NONE GZIP",
}
#: The pattern for names, and the function in `patterns.rs` that implements each other pattern.
NAME = "[a-zA-Z0-9_.-]+"
PATTERNS = {
    r"\p{Print}+": "printable",
    r"[\u0020-\uD7FF\uE000-\uFFFD\uD800\uDC00-\uDBFF\uDFFF\r\n\t]*": "characters",
    r"([0-9a-f]{16})+": "token",
    r"^[^\$]+$": "no_dollar",
    r"^[a-z0-9A-Z]+[\.\-\w]*[a-z0-9A-Z]+$": "bucket",
    r"[0-9]{12}": "account",
    r"[,;:|\t ]": "delimiter",
    r"[\x20-\x21\x23-\x2B\x2D-\x7E]*": "header",
}
SCALARS = {
    "string": "String",
    "integer": "Integer",
    "long": "Long",
    "boolean": "Boolean",
    "blob": "Blob",
    "timestamp": "Double",
    "double": "Double",
}


def model(service="dynamodb"):
    folder = os.path.join(os.path.dirname(botocore.__file__), "data", service, "2012-08-10")
    for name, opener in (("service-2.json", open), ("service-2.json.gz", gzip.open)):
        path = os.path.join(folder, name)
        if os.path.exists(path):
            with opener(path) as file:
                return json.load(file)
    raise FileNotFoundError(folder)


def constant(name):
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", name).upper()


class Writer:
    def __init__(self, shapes):
        self.shapes, self.done, self.lines = shapes, set(), []

    def shape(self, name):
        shape = self.shapes[name]
        kind = shape["type"]
        if kind in SCALARS:
            return f"Shape::{SCALARS[kind]}"
        if name == "AttributeValue":
            return "Shape::Structure(&ATTRIBUTE_VALUE)"
        if kind == "structure":
            self.structure(name)
            return f"Shape::Structure(&{constant(name)})"
        element = shape["member" if kind == "list" else "value"]["shape"]
        holder = "EACH_OF_" + constant(name)
        if holder not in self.done:
            self.done.add(holder)
            inner = self.shape(element)
            rules = RULES.get((name, "")) or self.rules(element, False)
            self.lines.append(f'static {holder}: Member = Member::new("", {inner}, {rules});')
        if kind == "list":
            return f"Shape::List(&{holder})"
        return f'Shape::Map(&{holder}, "com.amazonaws.dynamodb.v20120810.{element}")'

    def rules(self, name, required):
        shape = self.shapes[name]
        rules = ["Rule::NotNull"] if required else []
        pattern = shape.get("pattern")
        if pattern == NAME:
            rules.append("Rule::Pattern")
        elif pattern:
            rules.append(f'Rule::Matches(r"{pattern}", patterns::{PATTERNS[pattern]})')
        if "enum" in shape:
            values = ENUMS.get(name, "").split() or shape["enum"]
            rules.append("Rule::Enum(&[" + ", ".join(f'"{value}"' for value in values) + "])")
        lengths = shape["type"] in ("string", "list", "map", "blob")
        for bound in ("min", "max"):
            if bound in shape:
                rules.append(f"Rule::{bound.title()}{'Length' if lengths else ''}({shape[bound]})")
        return "&[" + ", ".join(rules) + "]"

    def structure(self, name):
        if name in self.done:
            return
        self.done.add(name)
        shape = self.shapes[name]
        members = []
        first = ORDER.get(name, "").split()
        order = sorted(shape.get("members", {}), key=lambda member: first.index(member) if member in first else len(first))
        for member in order:
            definition = shape["members"][member]
            rules = RULES.get((name, member)) or self.rules(definition["shape"], member in shape.get("required", []))
            members.append(f'Member::new("{member}", {self.shape(definition["shape"])}, {rules})')
        self.lines.append(f'pub static {constant(name)}: Structure = Structure::new("{name}", &[{", ".join(members)}]);')


def generated():
    """Returns the unformatted contents of the file."""
    service = model()
    writer = Writer(service["shapes"])
    arms = []
    for name, operation in sorted(service["operations"].items()):
        if name in HANDWRITTEN:
            continue
        shape = operation["input"]["shape"]
        writer.structure(shape)
        arms.append(f'("{name}", &{constant(shape)})')
    head = [
        "//! Input schemas of the control plane operations. Do not edit: `make generate` writes this file",
        "//! with `scripts/generate_inputs.py`.",
        "",
        "use super::{ATTRIBUTE_VALUE, Member, Rule, Shape, Structure, patterns};",
        "",
        "/// Inputs by operation, sorted.",
        f"pub static ALL: &[(&str, &Structure)] = &[{', '.join(arms)}];",
        "",
    ]
    return "\n".join(head + writer.lines) + "\n"


if __name__ == "__main__":
    OUTPUT.write_text(generated())
