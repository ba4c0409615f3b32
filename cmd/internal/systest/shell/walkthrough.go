//go:build linux

package shell

import (
	"regexp"
	"strings"
	"syscall"
)

// Block matches a shell block in a page of the manual.
var Block = regexp.MustCompile("(?ms)^```sh\n(.*?)^```")

var (
	documentedPort = regexp.MustCompile(`\b(3128|7600|[89]\d{3})\b`)
	expectedOutput = regexp.MustCompile(`(?m)# prints (.+)$`)
)

// RunBlocks runs the shell blocks in the text of a page in a single shell, with only the
// ports changed. Every command must succeed, unless its comment says "exits 1", and each
// "# prints TEXT" must be found in that command's output.
func (s *Sandbox) RunBlocks(page, text string) {
	ports := map[string]string{"7600": strings.TrimPrefix(s.Host, "127.0.0.1:")}
	text = documentedPort.ReplaceAllStringFunc(text, func(port string) string {
		if ports[port] == "" {
			ports[port] = s.Port()
		}
		return ports[port]
	})
	const marker = "<checked>"
	var script strings.Builder
	var want []string
	for _, block := range Block.FindAllStringSubmatch(text, -1) {
		for line := range strings.Lines(strings.ReplaceAll(block[1], "\\\n", "")) {
			if m := expectedOutput.FindStringSubmatch(line); m != nil {
				output, fails := strings.CutSuffix(m[1], " and exits 1")
				if fails {
					line = "set +e\n" + line + "[ $? = 1 ] || exit 1; set -e\n"
				}
				line = "echo '" + marker + "'\n" + line + "echo '" + marker + "'\n"
				want = append(want, output)
			}
			script.WriteString(line)
		}
	}
	if len(want) == 0 {
		s.Fatalf("%s has no command with an expected output", page)
	}
	s.Write("walkthrough.sh", script.String())
	p := s.Background("walkthrough", "bash -e walkthrough.sh")
	if group := p.PID(); group != 0 {
		p.Wait()
		_ = syscall.Kill(-group, syscall.SIGKILL) // fails unless the script left background jobs
	}
	p.ExpectExit(0)
	s.Log(p.Output())
	outputs := strings.Split(p.Output(), marker)
	for i, text := range want {
		if got := outputs[2*i+1]; !strings.Contains(got, text) {
			s.Errorf("%s promises %q, but the command printed:%s", page, text, got)
		}
	}
	s.ExpectNoProcesses()
}
