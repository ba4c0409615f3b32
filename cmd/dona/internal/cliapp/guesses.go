package cliapp

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

const releaseAdvice = "to release a version, run: dona run SERVICE --variant VERSION -- COMMAND"

// guesses has advice for commands that other tools have, by the names that users try.
var guesses = []struct{ names, advice string }{
	{"rollback undo revert", "to go back, run: dona rollout rollback SERVICE"},
	{"history", "to list past releases, run: dona rollout list SERVICE"},
	{"wait", "to wait for a release, run: dona rollout watch SERVICE"},
	{"start up canary", releaseAdvice},
	{"logs log", "an application logs to the output of dona run, or under systemd to journalctl -u SERVICE@VERSION; for a plugin, run: dona plugin logs"},
}

// adviceFor names the command that a user probably wants instead of the subcommand name, which
// may be empty. It returns "" if there is none.
func adviceFor(group *cobra.Command, name string) string {
	switch group.CommandPath() {
	case "dona deploy", "dona release":
		if name == "" || len(group.SuggestionsFor(name)) == 0 {
			return releaseAdvice
		}
	case "dona", "dona rollout":
		for _, guess := range guesses {
			if slices.Contains(strings.Fields(guess.names), name) {
				return guess.advice
			}
		}
		if found, _, err := group.Find([]string{"rollout", name}); err == nil && found != group && found.Name() == name {
			return "use: dona rollout " + found.Use
		}
	}
	return ""
}
