"""Clones that share a target directory neither recompile equal sources nor reuse different ones."""

import os
import subprocess
import sys

import pytest
from tiers import ROOT

MANIFEST = '[package]\nname = "example"\nversion = "0.1.0"\nedition = "2024"\n[workspace]\n'


@pytest.fixture
def clone(tmp_path):
    """Creates or edits a package whose program prints `word`: clone(name, word)."""

    def clone(name, word):
        root = tmp_path / name
        (root / "src").mkdir(parents=True, exist_ok=True)
        (root / "Cargo.toml").write_text(MANIFEST)
        (root / "src/main.rs").write_text(f'fn main() {{ print!("{word}") }}')
        return root

    return clone


def cargo_run(root, target="../shared"):
    """Returns what the program printed, and whether it was compiled. ./target uses plain Cargo."""
    wrapper = () if target == "target" else (sys.executable, ROOT / "scripts/shared_target.py")
    env = os.environ | {"CARGO_TARGET_DIR": str(root / target)}
    command = (*wrapper, "cargo", "run", "--offline")
    done = subprocess.run(command, cwd=root, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout, "Compiling" in done.stderr


def test_a_new_clone_with_the_same_sources_compiles_nothing(clone):
    assert cargo_run(clone("first", "a")) == ("a", True)
    assert cargo_run(clone("second", "a")) == ("a", False)


def test_an_old_clone_does_not_get_the_program_of_another(clone):
    old, other = clone("old", "a"), clone("other", "b")
    for _ in range(2):
        assert cargo_run(other) == ("b", True)
        assert cargo_run(old) == ("a", True)


@pytest.mark.parametrize("own_target", ["target", "../own"])
def test_an_edit_is_not_hidden_from_another_target_directory(clone, own_target):
    cargo_run(clone("first", "a"))
    assert cargo_run(clone("second", "b"), own_target) == ("b", True)
    edited = clone("second", "a")
    assert cargo_run(edited)[0] == "a"
    assert cargo_run(edited, own_target) == ("a", True)
