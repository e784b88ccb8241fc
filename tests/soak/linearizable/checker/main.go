// Checks with Porcupine that a history is linearizable: checker HISTORY
//
// The history has one operation in each line, as JSON. The exit code is 0 if it is linearizable,
// 1 if it is not, and 2 if it cannot be read or the search takes too long. For each key that is
// refuted, Porcupine's picture of the history is written beside the file.
package main

import (
	"fmt"
	"os"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

// The longest search for one key.
const searchTimeout = 5 * time.Minute

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: checker HISTORY")
		os.Exit(2)
	}
	refuted, err := checkFile(os.Args[1])
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
	}
	if refuted > 0 {
		os.Exit(1)
	} else if err != nil {
		os.Exit(2)
	}
}

// checkFile returns how many keys have a history that is not linearizable.
func checkFile(path string) (refuted int, err error) {
	file, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	byKey, err := readHistory(file)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", path, err)
	}
	var keys []string
	for key := range byKey {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	for _, key := range keys {
		history := forPorcupine(byKey[key])
		switch porcupine.CheckOperationsTimeout(model, history, searchTimeout) {
		case porcupine.Unknown:
			return refuted, fmt.Errorf("no verdict on the key %s after %v", key, searchTimeout)
		case porcupine.Illegal:
			refuted++
			picture := fmt.Sprintf("%s.%d.html", path, refuted)
			fmt.Printf("the history of the key %s is not linearizable; see %s\n", key, picture)
			_, info := porcupine.CheckOperationsVerbose(model, history, searchTimeout)
			if err := porcupine.VisualizePath(model, info, picture); err != nil {
				return refuted, err
			}
		}
	}
	fmt.Printf("%d of %d keys are linearizable\n", len(keys)-refuted, len(keys))
	return refuted, nil
}
