"""`make chaos`: a checked workload on two regions, while a seeded schedule injects faults.

- `schedule` derives the faults from the seed, and `deployment` runs the processes and injects them.
- `workload` sends requests and records them in a `history`. `streams` follows the table's streams.
- `checkers` judges the history and the final state, and needs no cluster. `porcupine/` is its
  linearizability checker.
- `run` puts these together, and `plot` draws the result.
"""
