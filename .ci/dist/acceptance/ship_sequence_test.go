//go:build linux && systemd

package acceptance

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

var (
	sequenceSeed  = flag.Uint64("seed", 1, "seed of TestShipSequence")
	sequenceSteps = flag.Int("steps", 25, "number of steps in TestShipSequence")
)

// A request is what a version must show once a command for it has exited 0.
type request struct{ content, own string }

// A sequence is a model of a site, which it changes with random commands.
type sequence struct {
	plainSite
	random *rand.Rand
	values int // how many have been generated

	contents []string // the directories to choose from

	name     string             // of the stable version
	served   map[string]request // by name
	promoted []string           // names, oldest first
	shared   string             // the value in web.env
}

// TestShipSequence checks the meaning of exit 0 after every command. A step is two disturbances and a
// command, and 25 steps have every kind of command directly after every kind of disturbance.
func TestShipSequence(t *testing.T) {
	requireApplications(t)
	s := &sequence{plainSite: newPlainSite(t, "--health /up"), random: rand.New(rand.NewPCG(*sequenceSeed, 0)), served: map[string]request{}, shared: "-"}
	s.build(t, "a", "")
	s.replaceContents(t, "a")
	s.succeed(t, "dona ship web a", request{"a", "-"})
	s.sh(t, endlessRollouts)
	disturbances := []func(*testing.T){s.edit, s.kill, s.expire, s.startSlowly, s.finishRollout}
	commands := []func(*testing.T){s.ship, s.revert, s.goBack, s.rotate, s.applyEdits}
	pairs := s.random.Perm(len(disturbances) * len(commands))
	for i := range *sequenceSteps {
		pair := pairs[i%len(pairs)]
		disturbances[s.random.IntN(len(disturbances))](t)
		disturbances[pair/len(commands)](t)
		commands[pair%len(commands)](t)
		if t.Failed() {
			t.Fatalf("step %d of -seed %d has failed", i+1, *sequenceSeed)
		}
	}
}

func (s *sequence) pick(choices ...string) string { return choices[s.random.IntN(len(choices))] }

func (s *sequence) newValue() string {
	s.values++
	return fmt.Sprint("value-number-", s.values)
}

func (s *sequence) replaceContents(t *testing.T, kept string) {
	s.contents = []string{kept}
	for range 2 {
		s.values++
		content := fmt.Sprint("c", s.values)
		s.build(t, content, "")
		s.contents = append(s.contents, content)
	}
}

func (s *sequence) current() request { return s.served[s.name] }

func (s *sequence) otherContent() string {
	return s.pick(slices.DeleteFunc(slices.Clone(s.contents), func(c string) bool { return c == s.current().content })...)
}

func (s *sequence) ship(t *testing.T) {
	content := s.otherContent()
	s.succeed(t, "rm -f /srv/gate/"+content+"; dona ship web "+content+urgently, request{content, s.current().own})
}

func (s *sequence) revert(t *testing.T) {
	before := s.name
	out := s.succeed(t, "dona ship web "+s.current().content, s.current())
	if s.name != before || !strings.Contains(out, "was already serving") {
		t.Errorf("%s was serving, and now %s is", before, s.name)
	}
	if strings.Contains(out, "requested earlier") == strings.Contains(out, "nothing changed") {
		t.Error("the command must either withdraw a version, or report that nothing changed")
	}
}

// goBack chooses among the versions that pruning must have kept, and that were not rolled back.
func (s *sequence) goBack(t *testing.T) {
	i := max(0, len(s.promoted)-1-s.random.IntN(2))
	name := s.promoted[i]
	s.promoted = s.promoted[:i+1]
	s.succeed(t, "rm -f /srv/gate/"+s.served[name].content+"; dona ship web --back="+name, s.served[name])

	// What has been rolled back is quarantined, so later commands request something else.
	s.replaceContents(t, s.current().content)
	s.edit(t)
}

func (s *sequence) rotate(t *testing.T) {
	value := s.newValue()
	s.succeed(t, "echo OWN="+value+" | dona ship web --env-file -"+urgently, request{s.current().content, value})
}

func (s *sequence) edit(t *testing.T) {
	s.shared = s.newValue()
	s.exits(t, 0, "echo SHARED="+s.shared+" >>/etc/dona/web.env")
}

func (s *sequence) applyEdits(t *testing.T) {
	omits(t, s.succeed(t, "dona ship web --apply-edits"+urgently, s.current()), "not live")
}

func (s *sequence) kill(t *testing.T) {
	content := s.otherContent()
	s.exits(t, 0, "rm -f /srv/gate/"+content+"\n"+killAt(s.pick("dona: check", "dona: install", "dona: start", " -> "), "dona ship web "+content))
}

func (s *sequence) expire(t *testing.T) {
	s.exits(t, 10, "dona ship web "+s.otherContent()+" --max-wait "+s.pick("50ms", "500ms", "3s"))
}

func (s *sequence) startSlowly(t *testing.T) {
	content := s.otherContent()
	s.exits(t, 10, "touch /srv/gate/"+content+"; dona ship web "+content+" --max-wait 3s")
}

// finishRollout lets an interrupted release succeed, if there is one.
func (s *sequence) finishRollout(t *testing.T) {
	s.releaseGates(t)
	if _, code := s.exitCode(t, "dona rollout promote web --all"); code != 0 {
		return
	}
	name := s.stable(t)
	s.remember(name, request{strings.TrimSpace(s.sh(t, "cat /srv/web/"+name+"/version")), s.current().own})
}

// releaseGates returns once no version is starting.
func (s *sequence) releaseGates(t *testing.T) {
	s.sh(t, "rm -f /srv/gate/*")
	s.await(t, "0\n", "sh", "-c", "systemctl list-units --plain --no-legend --state=activating 'web@*' | wc -l")
}

func (s *sequence) remember(name string, r request) {
	s.name, s.served[name] = name, r
	if !slices.Contains(s.promoted, name) {
		s.promoted = append(s.promoted, name)
	}
}

// succeed requires exit 0, and everything that it promises.
func (s *sequence) succeed(t *testing.T, command string, want request) (out string) {
	t.Helper()
	out = s.exits(t, 0, command)
	omits(t, out, "value-number-")
	name := s.stable(t)
	s.remember(name, want)

	states := strings.Split(strings.TrimSpace(s.sh(t, `curl -fsS -w '\n' 'http://127.0.0.1:8080/state?[1-12]'`)), "\n")
	shared, isRequested := strings.CutPrefix(states[0], want.content+" "+want.own+" ")
	if !isRequested || len(slices.Compact(states)) > 1 {
		t.Errorf("the site shows %q, want %v", states, want)
	}
	if isReported := strings.Contains(out, "the edit of SHARED"); isReported == (shared == s.shared) {
		t.Errorf("the site has SHARED=%s and the file has %s, but the warning is %t", shared, s.shared, isReported)
	}

	s.releaseGates(t)
	if _, err := s.try("dona", "rollout", "promote", "web", "--all"); err == nil || s.stable(t) != name {
		t.Errorf("an earlier request could replace %s", name)
	}
	return out
}
