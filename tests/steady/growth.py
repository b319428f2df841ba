"""Decides whether a resource has levelled off."""

MIB = 1 << 20
#: The growth that counts as noise, in addition to a tenth. The engine and the log gain and lose
#: whole files.
NOISE = {"memory": 8 * MIB, "files": 16, "threads": 4, "series": 50, "log": 32 * MIB, "engine": 32 * MIB}


def violations(samples):
    """Compares the peak of each resource in the last quarter of a run with that in the second.

    A sample has the bytes that the stream `retained`, which the engine may add, and the resources
    of all `processes` by name.
    """
    quarter = len(samples) // 4
    early, late = samples[quarter : 2 * quarter], samples[-quarter:]
    retained = late[-1]["retained"] - early[-1]["retained"]
    for process, resources in samples[0]["processes"].items():
        for resource in resources:
            before, after = (max(sample["processes"][process][resource] for sample in part) for part in (early, late))
            if after > 1.1 * before + NOISE[resource] + (retained if resource == "engine" else 0):
                yield f"{resource} of {process} grew from {before:,} to {after:,}"
