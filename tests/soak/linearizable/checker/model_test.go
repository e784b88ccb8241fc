package main

import (
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

const second = 1_000_000_000

func saw(value string) *string { return &value }

func set(value, outcome string) operation {
	return operation{Kind: "set_if_absent", Value: value, Outcome: outcome}
}

func get(value string) operation {
	return operation{Kind: "read", Outcome: done, Seen: saw(value)}
}

func take(value string) operation {
	return operation{Kind: "take", Outcome: done, Seen: saw(value)}
}

func acquired(holder string, fence, seconds int64) operation {
	return operation{Kind: "acquire", Value: holder, TTL: seconds * second, Outcome: done, Seen: &holder, SeenFence: fence}
}

func held(holder string, fence int64) operation {
	return operation{Kind: "inspect", Outcome: done, Seen: &holder, SeenFence: fence}
}

// Each operation has a second to itself.
func TestSequentialHistories(t *testing.T) {
	replaced := operation{Kind: "set_if_equal", Expected: "a", Value: "b", Outcome: done}
	perhapsAdded := operation{Kind: "add", Amount: 2, Outcome: unknown}
	perhapsAcquired := operation{Kind: "acquire", Value: "b", TTL: second, Outcome: unknown}
	released := operation{Kind: "release", Fence: 5, Outcome: done}
	renewed := operation{Kind: "renew", Fence: 5, TTL: 60 * second, Outcome: done, Seen: saw("a"), SeenFence: 5}
	cases := []struct {
		name    string
		isLegal bool
		history []operation
	}{
		{"one winner", true, []operation{set("a", done), set("b", unmet), replaced, get("b")}},
		{"two winners", false, []operation{set("a", done), set("b", done)}},
		{"no winner", false, []operation{set("a", unmet)}},
		{"a stale read", false, []operation{set("a", done), replaced, get("a")}},
		{"a stale comparison", false, []operation{set("a", done), replaced, replaced}},
		{"a value that is taken twice", false, []operation{set("a", done), take("a"), take("a")}},
		{"a refused write with an effect", false, []operation{set("a", refused), get("a")}},
		{"an unknown write without effect", true, []operation{set("a", unknown), get("")}},
		{"an unknown write with a late effect", true, []operation{set("a", unknown), get(""), get("a")}},
		{"an unknown write before its call", false, []operation{get("a"), set("a", unknown)}},
		{"an unknown write that is undone", false, []operation{set("a", unknown), get("a"), get("")}},
		{"an unknown write with two effects", false, []operation{set("a", unknown), take("a"), get("a")}},
		{"an unknown write against its condition", false, []operation{set("a", done), set("b", unknown), get("b")}},
		{"an unknown increment", true, []operation{perhapsAdded, get("2")}},
		{"an increment that counts twice", false, []operation{perhapsAdded, get("4")}},
		{"a released lease", true, []operation{acquired("a", 5, 60), released, acquired("b", 6, 60)}},
		{"an expired lease", true, []operation{acquired("a", 5, 1), acquired("b", 6, 1)}},
		{"a lease with two holders", false, []operation{acquired("a", 5, 60), acquired("b", 6, 60)}},
		{"a renewal that is lost", false, []operation{acquired("a", 5, 2), renewed, held("", 0)}},
		{"a renewal after the expiry", false, []operation{acquired("a", 5, 1), held("", 0), renewed}},
		{"a release by a former holder", false, []operation{acquired("a", 5, 1), acquired("b", 6, 1), released}},
		{"a repeated fencing number", false, []operation{acquired("a", 5, 60), released, acquired("b", 5, 60)}},
		{"an unknown acquisition", true, []operation{acquired("a", 5, 1), perhapsAcquired, held("b", 6)}},
		{"an unknown acquisition with a low number", false, []operation{acquired("a", 5, 1), perhapsAcquired, held("b", 4)}},
		{"an unknown acquisition of a held lease", false, []operation{acquired("a", 5, 60), perhapsAcquired, held("b", 6)}},
	}
	for _, c := range cases {
		for at := range c.history {
			c.history[at].Called, c.history[at].Returned = int64(at)*second, int64(at)*second+second/2
		}
		if porcupine.CheckOperations(model, forPorcupine(c.history)) != c.isLegal {
			t.Errorf("%s: expected linearizable = %v", c.name, c.isLegal)
		}
	}
}

func TestInvalidHistories(t *testing.T) {
	for _, text := range []string{
		``,
		`{"kind": "read", "outcome": "done"`,
		`{"kind": "peek", "outcome": "done"}`,
		`{"kind": "read", "outcome": "fine"}`,
		`{"kind": "read", "outcome": "done", "sen": "a"}`,
		`{"kind": "read", "outcome": "done", "called": 2, "returned": 1}`,
	} {
		if _, err := readHistory(strings.NewReader(text)); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
