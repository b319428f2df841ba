"""`make test-full` records its parts, and resumes with those that have not passed."""

import subprocess

import pytest
import tiers
from results import RESULTS_PER_PART, Results, describe_commit
from steps import Interrupted, Step


@pytest.fixture
def repository(tmp_path, monkeypatch):
    """Points the runner at an empty repository, an empty cache and three small parts."""
    root = tmp_path / "clone"
    root.mkdir()
    git(root, "init")
    git(root, "commit", "--allow-empty", "--message=First")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(tiers, "ROOT", root)
    monkeypatch.setattr(tiers, "setup", lambda: Step("Setup", ("true",)))
    script = "echo {0} >> {1}/runs; . {1}/{0} "
    parts = {name: [Step(name, ("bash", "-c", script.format(name, tmp_path)))] for name in "abc"}
    monkeypatch.setattr(tiers, "PARTS", parts)
    for name in parts:
        (tmp_path / name).write_text("true")
    return root


def git(root, *arguments):
    identity = ("-c", "user.name=Test", "-c", "user.email=test@example.com")
    subprocess.run(("git", *identity, *arguments), cwd=root, check=True, capture_output=True)


def take_runs(repository):
    """Returns the names of the parts that have run since the last call."""
    runs = repository.parent / "runs"
    runs.touch()
    names = "".join(runs.read_text().split())
    runs.unlink()
    return names


def test_only_parts_that_have_not_passed_on_the_commit_run_again(repository, capsys):
    (repository.parent / "b").write_text("false")
    assert not tiers.full() and take_runs(repository) == "abc"
    assert capsys.readouterr().out.endswith(f"Not passed on {describe_commit(repository)[:8]}: b\n")
    (repository.parent / "b").write_text("true")
    assert tiers.full() and take_runs(repository) == "b"
    assert tiers.full() and take_runs(repository) == ""
    assert tiers.full("a") and take_runs(repository) == "a"
    assert tiers.full("all") and take_runs(repository) == "abc"
    git(repository, "commit", "--allow-empty", "--message=Second")
    assert tiers.full() and take_runs(repository) == "abc"
    git(repository, "checkout", "HEAD~")
    assert tiers.full() and take_runs(repository) == ""


def test_a_later_failure_replaces_a_pass(repository):
    assert tiers.full()
    (repository.parent / "c").write_text("false")
    assert not tiers.full("c")
    assert Results.in_cache().pending("abc", describe_commit(repository)) == ["c"]


def test_an_interrupted_run_stops_and_keeps_the_finished_parts(repository):
    (repository.parent / "b").write_text("sleep 0.2; kill -INT $PPID; sleep 60")
    with pytest.raises(Interrupted):
        tiers.full()
    assert take_runs(repository) == "ab"
    assert Results.in_cache().pending("abc", describe_commit(repository)) == ["b", "c"]


def test_results_of_uncommitted_files_do_not_count(repository):
    (repository.parent / "b").write_text(f"touch {repository}/edit")
    assert tiers.full() and take_runs(repository) == "abc"
    assert tiers.full() and take_runs(repository) == "abc"
    (repository / "edit").unlink()
    assert Results.in_cache().pending("abc", describe_commit(repository)) == ["b", "c"]


def test_old_results_are_dropped(tmp_path):
    results = Results(tmp_path / "results.json")
    for number in range(RESULTS_PER_PART + 1):
        results.record("a", f"commit-{number}", True, 1)
    assert results.pending("a", "commit-0") == ["a"]
    assert results.pending("a", "commit-1") == []
