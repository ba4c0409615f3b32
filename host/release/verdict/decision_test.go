package verdict

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

const decision = "../../../docs/contributing/decisions/0020-the-verdict.md"

func TestDecisionNamesRealFunctions(t *testing.T) {
	text, err := os.ReadFile(decision)
	if err != nil {
		t.Fatal(err)
	}
	links := regexp.MustCompile("\\[`(\\w+)`\\]\\((\\S+\\.go)\\)").FindAllSubmatch(text, -1)
	if len(links) == 0 {
		t.Error("the decision names no function")
	}
	for _, link := range links {
		name, file := string(link[1]), string(link[2])
		source, err := os.ReadFile(filepath.Join(filepath.Dir(decision), file))
		if err != nil || !regexp.MustCompile(`(?m)^func (\(.*\) )?`+name+`\(`).Match(source) {
			t.Errorf("%s has no function %s (%v)", file, name, err)
		}
	}
}
