"""The generated input tables match botocore's service model."""

import re

from generate_inputs import OUTPUT, generated


def without_formatting(text):
    """Removes whitespace and trailing commas, which rustfmt changes."""
    return re.sub(r",(?=[\]\)}])", "", re.sub(r"\s+", "", text))


def test_generated_inputs_match_service_model():
    is_current = without_formatting(OUTPUT.read_text()) == without_formatting(generated())
    assert is_current, f"{OUTPUT} does not match the service model; run `make generate`"
