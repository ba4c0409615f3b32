//go:build linux

package api

import "testing"

func TestKillSwitchOutlastsRoutineApplies(t *testing.T) {
	s := newSandbox(t)
	s.StartHost("--dev")
	s.Sh(`echo '{service: web, flags: {f: {type: bool, percent: 100, disabled: true}}}' >off.yaml; sed s/true/false/ off.yaml >on.yaml`)
	for options, want := range map[string]string{
		"--disabled":                "stays disabled",
		"--disabled --percent 50":   "stays disabled",
		"--disabled --owner design": "stays disabled",
		"--percent 50":              "enables the flag",
		"--percent 100":             "enables the flag", // which changes nothing
		"--owner sales":             "enables the flag",
	} {
		s.Sh("dona apply -f on.yaml --enable web/f; dona apply -f off.yaml; dona flag set web f %s", options)
		s.MustPrint(0, want, ": after "+options+"; dona apply -f on.yaml")
	}

	s.Sh("dona flag set web f --disabled; dona export web | sed s/web/restored/ | dona apply -f -")
	s.MustPrint(0, "stays disabled", "sed s/web/restored/ on.yaml | dona apply -f -")
}
