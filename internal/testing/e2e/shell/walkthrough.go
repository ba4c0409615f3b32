//go:build linux

package shell

import (
	"regexp"
	"strings"
	"syscall"

	"github.com/dodona-project/dodona/internal/testing/e2e/transcript"
)

// Block matches a shell block in a page of the manual.
var Block = regexp.MustCompile("(?ms)^```sh\n(.*?)^```")

var documentedPort = regexp.MustCompile(`\b(3128|7600|[89]\d{3})\b`)

// RunBlocks runs the shell blocks in the text of a page in a single shell, with only the
// ports changed. It checks their exit codes and output as package transcript describes.
func (s *Sandbox) RunBlocks(page, text string) { s.runBlocks(page, text, false) }

// RunOnTerminal is RunBlocks for a page that shows the output of its commands.
func (s *Sandbox) RunOnTerminal(page, text string) { s.runBlocks(page, text, true) }

func (s *Sandbox) runBlocks(page, text string, onTerminal bool) {
	ports := map[string]string{"7600": strings.TrimPrefix(s.Host, "127.0.0.1:")}
	text = documentedPort.ReplaceAllStringFunc(text, func(port string) string {
		if ports[port] == "" {
			ports[port] = s.Port()
		}
		return ports[port]
	})
	walkthrough, err := transcript.Parse(text, onTerminal)
	if err != nil {
		s.Fatalf("%s: %v", page, err)
	}
	s.Write("walkthrough.sh", walkthrough.Script)
	p := s.Background("walkthrough", "%s", walkthrough.Command("walkthrough.sh"))
	if group := p.PID(); group != 0 {
		p.Wait()
		_ = syscall.Kill(-group, syscall.SIGKILL) // fails unless the script left background jobs
	}
	code := p.Wait()
	s.Log(transcript.Screen(p.Output()))
	if code != 0 {
		s.Fatalf("%s: the commands exited with %d", page, code)
	}
	if err := walkthrough.Check(p.Output()); err != nil {
		s.Errorf("%s: %v", page, err)
	}
	s.ExpectNoProcesses()
}
