package exec

import (
	"testing"

	"github.com/dodona-project/dodona/builtin/internal/command"
)

func TestPrintedValue(t *testing.T) {
	for stdout, want := range map[string]float64{
		"3\nnote | a=9\n":                               3,
		"OK | a=4;5;6\nmore | b=9\n":                    4,
		"DISK OK\n/ has room\n/boot too | /=5MB\r\nb=9": 5,
		"OK\nno data\n":                                 -1,
	} {
		got, err := printedValue(command.Result{Stdout: stdout})
		if err != nil {
			got = -1
		}
		if got != want {
			t.Errorf("%q: got %v, want %v", stdout, got, want)
		}
	}
}
