"""The generated input tables match botocore's service model."""

import re

from api.inputs import generated
from harness.binaries import REPOSITORY

FILE = "node/src/dynamo/input/generated.rs"


def without_formatting(text):
    """Removes whitespace and trailing commas, which rustfmt changes."""
    return re.sub(r",(?=[\]\)}])", "", re.sub(r"\s+", "", text))


def test_generated_inputs_match_service_model():
    committed = (REPOSITORY / FILE).read_text()
    command = f"python tests/e2e/api/inputs.py > {FILE} && cargo fmt"
    assert without_formatting(committed) == without_formatting(generated()), f"{FILE} does not match the service model. Run: {command}"
