package flagcmd

import (
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A review rejects a write that would not do what its command says.
type review struct {
	misspelled []misspelling
}

// A misspelling is an option with an unquoted value that is probably a mistake.
type misspelling struct {
	text string
	part *donav1.FlagRule // the option's rule or prerequisites, which the edit resolves in place
}

// note remembers the suspicion of an option, unless it is empty.
func (r *review) note(option, text, suspicion string, part *donav1.FlagRule) {
	if suspicion != "" {
		r.misspelled = append(r.misspelled, misspelling{fmt.Sprintf("%s %s: %s", option, limits.Quote(text), suspicion), part})
	}
}

// check rejects the mistakes that are new in next. old is nil if the flag does not exist.
func (r *review) check(a *cliapp.App, old, next *donav1.FlagRule) error {
	var mistakes []string
	for _, m := range r.misspelled {
		if flagrule.Contains(old, m.part) {
			a.Warnf("%s", m.text)
		} else {
			mistakes = append(mistakes, m.text)
		}
	}
	for _, m := range flagrule.NewMistakes(old, next) {
		mistakes = append(mistakes, m.Text)
	}
	for _, v := range next.Values {
		err := flagrule.CheckValueName(next, v.Variant)
		if err != nil && fmt.Sprint(flagrule.CheckValueName(old, v.Variant)) != err.Error() {
			mistakes = append(mistakes, err.Error()+"; use another name, or write the value where it is used")
		}
	}
	if len(mistakes) == 0 {
		return nil
	}
	return cliapp.Usagef("%s was not set: %s", flagrule.Describe(next.Flag), strings.Join(mistakes, "; also, "))
}

// checkSwitchExists rejects --disabled for a flag that neither exists nor is defined by the command.
// The feature that it was meant for is still on.
func checkSwitchExists(c *cliapp.Conn, config *donav1.ConfigSnapshot, old, next *donav1.FlagRule) error {
	if old != nil || !next.Disabled || !isEmpty(next) {
		return nil
	}
	return cliapp.Failf("NOT_FOUND", "service %s has no flag %s, so nothing was disabled%s", next.Service, next.Flag, suggestIntended(c, config, next))
}

// checkSwitchedOff follows the write, because nothing may block a kill switch.
func checkSwitchedOff(a *cliapp.App, service string, f *donav1.FlagRule) error {
	if !flagrule.StaysOn(f) {
		return nil
	}
	return a.FailAfterResultf("STILL_ON", "flag %s is disabled, but still on, because its default is true; to turn it off, run: dona flag set %s %[1]s --default false", f.Flag, service)
}
