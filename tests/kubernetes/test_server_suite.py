"""The real API server does what its model does, on which the operator is simulated (operator/sim)."""

from kube.kind import TARGET, run


def test_the_real_server_passes_the_suite_of_the_model(api_server, namespace, say):
    passed = run(TARGET / "debug/server-suite", namespace, env=api_server.env, seconds=120).split()
    assert len(passed) == 14, passed
    say(f"{len(passed)} cases of the API server's suite hold for the real one")
