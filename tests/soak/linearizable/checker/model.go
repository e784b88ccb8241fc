package main

import (
	"fmt"
	"strconv"

	"github.com/anishathalye/porcupine"
)

// The kind of the operation that follows all replies.
const end = "end"

// Nodes count whole milliseconds of the wall clock, and the history has the monotonic clock. This
// is the allowance for that, in nanoseconds.
const clockDifference = 10_000_000

// The state of one key.
type state struct {
	// The value, or the holder of a lease. It is empty if the key does not exist.
	value string
	// The fencing number of the lease. It is 0 until a reply has shown it.
	fence int64
	// The highest fencing number so far.
	highest int64
	// The time until which the holder may rely on the lease.
	heldUntil int64
	// A time that must have passed, because a lease has expired.
	now      int64
	hasEnded bool
}

// A step says whether an operation can have its result in a state, and returns the next state.
type step func(state, operation) (bool, state)

var steps = map[string]step{
	"read":          read,
	"set_if_absent": write(func(s state, _ operation) bool { return s.value == "" }),
	"set_if_exists": write(func(s state, _ operation) bool { return s.value != "" }),
	"set_if_equal":  write(isExpected),
	"delete_if":     write(isExpected),
	"swap":          write(func(state, operation) bool { return true }),
	"take":          write(func(state, operation) bool { return true }),
	"add":           add,
	"acquire":       acquire,
	"renew":         renew,
	"release":       release,
	"inspect":       inspect,
}

var model = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(before, input, _ any) (bool, any) {
		s, op := before.(state), input.(operation)
		if s.hasEnded || op.Kind == end {
			return true, state{hasEnded: true}
		}
		isLegal, next := steps[op.Kind](s, op)
		// An unknown operation that changes nothing may as well come after the end. Trying it
		// everywhere would double the search for each of them.
		isIdle := op.Outcome == unknown && next == s
		return isLegal && !isIdle && op.Returned >= next.now, next
	},
	DescribeOperation: func(input, _ any) string {
		op := input.(operation)
		seen := "nothing"
		if op.Seen != nil {
			seen = strconv.Quote(*op.Seen)
		}
		return fmt.Sprintf("%s at node %d (value %q, expected %q, amount %d, fence %d): %s, saw %s, fence %d",
			op.Via, op.Node, op.Value, op.Expected, op.Amount, op.Fence, op.Outcome, seen, op.SeenFence)
	},
	DescribeState: func(s any) string { return fmt.Sprintf("%+v", s) },
}

func isExpected(s state, op operation) bool {
	return s.value == op.Expected
}

// agrees says whether the reply fits a condition that holds or does not.
func agrees(op operation, holds bool) bool {
	return op.Outcome == unknown || (op.Outcome == done) == holds
}

func read(s state, op operation) (bool, state) {
	return op.Seen == nil || *op.Seen == s.value, s
}

// write makes the step of a conditional write. A delete writes the empty value.
func write(condition func(state, operation) bool) step {
	return func(s state, op operation) (bool, state) {
		sawIt, _ := read(s, op)
		holds := condition(s, op)
		if holds {
			s.value = op.Value
		}
		return sawIt && agrees(op, holds), s
	}
}

func add(s state, op operation) (bool, state) {
	// A key that does not exist counts as 0.
	sum, _ := strconv.ParseInt(s.value, 10, 64)
	s.value = strconv.FormatInt(sum+op.Amount, 10)
	return read(s, op)
}

// vacate ends the lease by expiry, if it is held. No later operation can have returned before that.
func vacate(s state) state {
	if s.value != "" && s.heldUntil > s.now {
		s.now = s.heldUntil
	}
	return state{highest: s.highest, now: s.now}
}

// inspect compares the lease with the one that a reply shows.
func inspect(s state, op operation) (bool, state) {
	switch {
	case op.Seen == nil:
		return true, s
	case *op.Seen == "":
		return true, vacate(s)
	case s.fence == 0:
		isHigher := op.SeenFence > s.highest
		s.fence, s.highest = op.SeenFence, op.SeenFence
		return isHigher && *op.Seen == s.value, s
	}
	return *op.Seen == s.value && op.SeenFence == s.fence, s
}

func acquire(s state, op operation) (bool, state) {
	if op.Outcome == unmet {
		sawIt, s := inspect(s, op)
		return sawIt && s.value != "", s
	}
	s = vacate(s)
	s.value, s.heldUntil = op.Value, op.Called+op.TTL-clockDifference
	return inspect(s, op)
}

func renew(s state, op operation) (bool, state) {
	sawIt, s := inspect(s, op)
	holds := s.fence == op.Fence
	// The holder may not rely on a renewal whose outcome is unknown.
	if op.Outcome == done {
		s.heldUntil = op.Called + op.TTL - clockDifference
	}
	return sawIt && agrees(op, holds), s
}

func release(s state, op operation) (bool, state) {
	sawIt, s := inspect(s, op)
	holds := s.fence == op.Fence
	if holds {
		s = state{highest: s.highest, now: s.now}
	}
	return sawIt && agrees(op, holds), s
}
