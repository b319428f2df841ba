"""The real API server behaves like its model in tests/operator-sim."""

from kube.kind import TARGET, run


def test_real_api_server_passes_the_model_suite(api_server, namespace, log_result):
    passed = run(TARGET / "debug/server-suite", namespace, env=api_server.env, seconds=120).split()
    assert len(passed) == 14, passed
    log_result(f"the real API server passed {len(passed)} cases of the model's suite")
