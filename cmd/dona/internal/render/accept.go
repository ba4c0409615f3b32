package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// AcceptAdvice returns the lines of a service file, and the command, that accept every difference
// of a rollback. st may be nil.
func AcceptAdvice(st *donav1.RolloutStatus) (lines []string) {
	all := st.GetDifferences()
	if st.GetState() != donav1.RolloutStatus_STATE_ROLLED_BACK || len(all) == 0 {
		return nil
	}
	if entries := comparison.Entries(all); len(entries) > 0 {
		lines = []string{"If these differences are intended, add them to the service file for the next version:", "rollout:", "  accept:"}
		for _, entry := range entries {
			lines = append(lines, fmt.Sprintf("    - %q", entry))
		}
	}
	command := fmt.Sprintf("  dona rollout accept %s --variant %s", st.GetService(), st.GetCanaryVariant())
	if classify.TooManyToList(all) || releasetests.OnlyTests(st) {
		all = nil
	}
	for _, name := range all {
		command += " --difference '" + strings.ReplaceAll(name, "'", `'\''`) + "'"
	}
	return append(lines, "To accept these differences for "+Clean(st.GetCanaryVariant())+" only, without a service file, run:", Clean(command))
}

// accepted lists the differences that a rollout ignores.
func accepted(st *donav1.RolloutStatus) string {
	names := slices.Clone(st.GetAccepted())
	for i, name := range names {
		if slices.Contains(st.GetInherited(), name) {
			names[i] += " (inherited)"
		}
	}
	return Clean(Differences(names))
}

// Differences joins the names of differences. Of many tests, it shows only the first.
func Differences(names []string) string {
	const maxOwn = 5
	own := classify.OnlyOwn(names)
	if len(own) <= maxOwn {
		return classify.List(names)
	}
	shown := append(classify.WithoutOwn(names), own[0])
	return fmt.Sprintf("%s and %d more", classify.List(shown), len(own)-1)
}
