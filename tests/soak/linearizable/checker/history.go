package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/anishathalye/porcupine"
)

// The outcomes of an operation.
const (
	done    = "done"
	unmet   = "unmet"   // Its condition did not hold.
	refused = "refused" // It was answered with an error that promises that it had no effect.
	unknown = "unknown" // It takes effect once or never, at any time after its call.
)

// An operation is a line of the history. history.py describes the fields.
type operation struct {
	Client, Node            int
	Key, Kind, Via, Outcome string
	Called, Returned        int64
	Value, Expected         string
	Seen                    *string
	Amount, TTL, Fence      int64
	SeenFence               int64 `json:"seen_fence"`
	Version, Error          string
}

// readHistory returns the operations of each key. Keys are independent, so each is checked alone.
func readHistory(input io.Reader) (map[string][]operation, error) {
	byKey := map[string][]operation{}
	decoder := json.NewDecoder(input)
	decoder.DisallowUnknownFields()
	for line := 1; ; line++ {
		var op operation
		if err := decoder.Decode(&op); err == io.EOF {
			break
		} else if err != nil {
			return nil, fmt.Errorf("line %d: %w", line, err)
		}
		isOutcome := op.Outcome == done || op.Outcome == unmet || op.Outcome == refused || op.Outcome == unknown
		if steps[op.Kind] == nil || !isOutcome || op.Returned < op.Called {
			return nil, fmt.Errorf("line %d: invalid kind, outcome or times", line)
		}
		byKey[op.Key] = append(byKey[op.Key], op)
	}
	if len(byKey) == 0 {
		return nil, errors.New("the history is empty")
	}
	return byKey, nil
}

// forPorcupine leaves out what was refused, so any effect of it refutes the history. An operation
// with an unknown outcome never returns, so it may also come after the end, where it has no effect.
func forPorcupine(operations []operation) []porcupine.Operation {
	var history []porcupine.Operation
	var last int64
	for _, op := range operations {
		if op.Returned > last {
			last = op.Returned
		}
	}
	for _, op := range operations {
		if op.Outcome == refused {
			continue
		}
		// The picture needs a finite time, but the model must not limit when it takes effect.
		returned := op.Returned
		if op.Outcome == unknown {
			returned, op.Returned = last+2, math.MaxInt64
		}
		history = append(history, porcupine.Operation{ClientId: op.Client, Input: op, Call: op.Called, Return: returned})
	}
	return append(history, porcupine.Operation{Input: operation{Kind: end}, Call: last + 1, Return: last + 1})
}
