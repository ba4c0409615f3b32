package instances

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Every proxy, supervisor and plugin process pays for what packages allocate at startup. A regular
// expression with a large repeat count is the usual cause: compile it with sync.OnceValue.
func TestProgramsAllocateLittleAtStartup(t *testing.T) {
	const kib, ownPackageLimit = 1 << 10, 400 << 10
	initLine := regexp.MustCompile(`(?m)^init (\S+) @.* (\d+) bytes`)
	programs := systest.Programs(t)
	for program, limit := range map[string]int{"dona": 6 << 20, "dona-host": 7 << 20, "proxy-gateway": 3 << 20, "proxy-checker": 5 << 20} {
		cmd := exec.Command(filepath.Join(programs, program), "--help")
		cmd.Env = append(os.Environ(), "GODEBUG=inittrace=1")
		out, err := cmd.CombinedOutput()
		systest.Must(t, err)
		total := 0
		for _, line := range initLine.FindAllStringSubmatch(string(out), -1) {
			bytes, err := strconv.Atoi(line[2])
			systest.Must(t, err)
			total += bytes
			// Generated code is charged for the growth of protobuf's registry.
			isOwn := strings.Contains(line[1], "/dodona/") && !strings.Contains(line[1], "/proto/")
			if isOwn && bytes > ownPackageLimit {
				t.Errorf("%s: %s allocates %d KiB, and the limit is %d", program, line[1], bytes/kib, ownPackageLimit/kib)
			}
		}
		if total == 0 || total > limit {
			t.Errorf("%s allocates %d KiB before main, and the limit is %d", program, total/kib, limit/kib)
		}
	}
}
