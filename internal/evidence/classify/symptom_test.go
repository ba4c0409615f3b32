package classify

import "testing"

// TestStoredNumbersOfSymptoms pins a format that hosts of all releases share. Do not edit these numbers;
// see "Add a symptom" in docs/contributing/architecture.md.
func TestStoredNumbersOfSymptoms(t *testing.T) {
	stored := map[string]Symptom{
		"failure": 0, "not-found": 1, "client-error": 2, "denied": 3, "redirect-loop": 4,
		"redirect": 5, "empty": 6, "graphql-error": 7, "slow": 8, "none": 9,
	}
	for name, number := range stored {
		if got := ParseSymptom(name); got != number || number.String() != name {
			t.Errorf("%s is stored as %d, but now has the number %d, so running releases would be misread", name, number, got)
		}
	}
	if len(symptomNames) != len(stored) {
		t.Errorf("there are %d names, but stored rows have %d counters", len(symptomNames), len(stored))
	}
}
