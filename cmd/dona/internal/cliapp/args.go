package cliapp

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Group returns a command that only contains subcommands.
func Group(use, short string, commands ...*cobra.Command) *cobra.Command {
	g := &cobra.Command{Use: use, Short: short, Args: cobra.ArbitraryArgs, SuggestionsMinimumDistance: 2}
	g.AddCommand(commands...)
	g.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			problem := "requires a command"
			if advice := adviceFor(cmd, ""); advice != "" {
				problem += "; " + advice
			}
			return Usagef("%s %s; see %[1]s --help", cmd.CommandPath(), problem)
		}
		return UnknownCommand(cmd, args[0])
	}
	return g
}

// UnknownCommand returns the usage error for a subcommand that cmd does not have.
func UnknownCommand(cmd *cobra.Command, name string) error {
	hint := ""
	if advice := adviceFor(cmd, name); advice != "" {
		hint = "; " + advice
	} else if near := cmd.SuggestionsFor(name); len(near) > 0 {
		hint = fmt.Sprintf(": did you mean %s?", strings.Join(near, " or "))
	}
	return Usagef("%s has no command %s%s; see %s --help", cmd.CommandPath(), limits.Quote(name), hint, cmd.CommandPath())
}

// Args requires exactly the named arguments and validates each with CheckArg.
func Args(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != len(names) {
			return Usagef("%s requires %s, got %d; see %s --help", cmd.CommandPath(), describeArgs(names), len(args), cmd.CommandPath())
		}
		for i, name := range names {
			if err := CheckArg(name, args[i]); err != nil {
				return err
			}
		}
		return nil
	}
}

// Unchecked is appended to an argument name to skip its validation.
const Unchecked = " of any form"

func describeArgs(names []string) string {
	if len(names) == 0 {
		return "no arguments"
	}
	return strings.ReplaceAll(strings.Join(names, " and "), Unchecked, "")
}

// CheckArg validates an argument whose name, such as SERVICE, implies a syntax.
func CheckArg(name, value string) error {
	var err error
	switch name {
	case "SERVICE":
		err = limits.Service(value)
	case "FLAG", "SEGMENT", "VARIANT", "UPSTREAM", "ROUTING", "REGION":
		err = limits.Name(value)
	case "PROXY":
		err = limits.ID(value)
	}
	if err != nil {
		return Usagef("%s %v", name, err)
	}
	return nil
}

// DeleteCommand returns a delete subcommand that passes its argument and --reason to remove.
func (a *App) DeleteCommand(kind, argument, short string, remove func(c *Conn, id, reason string) (*donav1.Empty, error)) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "delete " + argument,
		Short: short,
		Args:  Args(argument),
		RunE: a.RunWithHost(func(c *Conn, args []string) error {
			reply, err := remove(c, args[0], reason)
			if err != nil {
				return err
			}
			return a.Print(reply, func() []string { return []string{"deleted " + kind + " " + args[0]} })
		}),
	}
	ReasonFlag(cmd, &reason)
	return cmd
}

// ReasonFlag adds --reason to cmd.
func ReasonFlag(cmd *cobra.Command, reason *string) {
	cmd.Flags().Var((*oneLine)(reason), "reason", "reason to record in the audit log")
}

// oneLine is a flag value that joins several lines, such as those of a commit message.
type oneLine string

func (l *oneLine) Set(text string) error {
	if strings.ContainsAny(text, "\r\n\t") {
		text = strings.Join(strings.Fields(text), " ")
	}
	*l = oneLine(text)
	return nil
}

func (l *oneLine) String() string { return string(*l) }
func (l *oneLine) Type() string   { return "string" }
