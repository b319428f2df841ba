// Checks the registers of a chaos run for linearizability.
//
// Usage: porcupine TIMEOUT DIRECTORY < OPERATIONS
//
// The input has one operation per line, as JSON. The output has one line for each register that is
// not linearizable or whose check has timed out. DIRECTORY receives visualizations of the first
// few.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const failuresMax = 10

// An operation on a register, whose value is 0 while the item does not exist.
type operation struct {
	Key    string
	Client int
	// "read", "write" or "cas" (compare-and-set).
	Kind string
	// "ok", "rejected" (the condition failed) or "unknown".
	Outcome    string
	Begin, End float64
	// The value to write, and the value that a compare-and-set expects.
	Value, Expected int64
	// The value that a read or a failed condition returned.
	Found int64
}

func step(state, input, _ any) (bool, any) {
	value, op := state.(int64), input.(operation)
	switch {
	case op.Kind == "read":
		return op.Found == value, value
	case op.Kind == "write":
		return true, op.Value
	case op.Outcome == "rejected":
		return value != op.Expected && op.Found == value, value
	case value == op.Expected:
		return true, op.Value
	default:
		return op.Outcome == "unknown", value
	}
}

var register = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: step,
	DescribeOperation: func(input, _ any) string {
		op := input.(operation)
		switch {
		case op.Kind == "read":
			return fmt.Sprintf("read: %d", op.Found)
		case op.Kind == "write":
			return fmt.Sprintf("write %d: %s", op.Value, op.Outcome)
		case op.Outcome == "rejected":
			return fmt.Sprintf("cas %d to %d: found %d", op.Expected, op.Value, op.Found)
		default:
			return fmt.Sprintf("cas %d to %d: %s", op.Expected, op.Value, op.Outcome)
		}
	},
}

func readHistories(input io.Reader) map[string][]porcupine.Operation {
	histories := map[string][]porcupine.Operation{}
	for decoder := json.NewDecoder(bufio.NewReader(input)); ; {
		var op operation
		if err := decoder.Decode(&op); err == io.EOF {
			return histories
		} else if err != nil {
			log.Fatal(err)
		}
		entry := porcupine.Operation{ClientId: op.Client, Input: op, Call: int64(op.Begin * 1e9), Return: int64(op.End * 1e9)}
		// Such a write may take effect at any later time. If it never does, it is ordered last.
		if op.Outcome == "unknown" {
			entry.Return = math.MaxInt64
		}
		histories[op.Key] = append(histories[op.Key], entry)
	}
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: porcupine TIMEOUT DIRECTORY < OPERATIONS")
	}
	timeout, err := time.ParseDuration(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	histories, failures := readHistories(os.Stdin), 0
	for _, key := range slices.Sorted(maps.Keys(histories)) {
		switch porcupine.CheckOperationsTimeout(register, histories[key], timeout) {
		case porcupine.Ok:
			continue
		case porcupine.Unknown:
			fmt.Printf("%s: the check timed out after %s\n", key, timeout)
		case porcupine.Illegal:
			path := filepath.Join(os.Args[2], key+".html")
			_, info := porcupine.CheckOperationsVerbose(register, histories[key], timeout)
			if err := porcupine.VisualizePath(register, info, path); err != nil {
				log.Fatal(err)
			}
			fmt.Printf("%s is not linearizable: see %s\n", key, path)
		}
		if failures++; failures == failuresMax {
			return
		}
	}
}
