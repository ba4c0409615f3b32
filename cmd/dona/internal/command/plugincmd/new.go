package plugincmd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/scaffold"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// moduleDirVariable names the Dodona source directory.
const moduleDirVariable = "DONA_MODULE_DIR"

// pluginName matches the plugin names that hosts accept.
var pluginName = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`)

func newCommand(a *cliapp.App) *cobra.Command {
	var checkout string
	var o scaffold.Options
	cmd := &cobra.Command{
		Use:   "new KIND NAME",
		Short: "Create a plugin in Go, Python or Node.js",
		Example: `  dona plugin new analysis my-check
  cd my-check && make test
  dona plugin new probe my-probe --lang python`,
		Long: `Create a plugin of KIND strategy, analysis or probe in a new directory NAME. It has a
working program, the SDK or the protocol's implementation, and a Makefile. "make test"
builds the single executable file bin/NAME and runs the conformance suite.

An analysis or a probe can also be written in Python or in TypeScript for Node.js.
See docs/plugins/write.md for what each language requires.

If there is a source tree (--module-dir, DONA_MODULE_DIR, or the checkout whose bin/
contains this program), a Go module points to it with a relative "replace" directive,
and gets no copy of the SDK.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if err := cliapp.Args("KIND", "NAME")(cmd, args); err != nil {
				return err
			}
			if !slices.Contains(scaffold.Kinds, args[0]) {
				return cliapp.Usagef("KIND is %s: must be one of %s", limits.Quote(args[0]), strings.Join(scaffold.Kinds, ", "))
			}
			if !pluginName.MatchString(args[1]) {
				return cliapp.Usagef("NAME is %s: must be 1 to 63 characters from a-z, 0-9 and -, starting with a letter or digit", limits.Quote(args[1]))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			o.Kind, o.Name = args[0], args[1]
			if err := checkNewOptions(cmd, o); err != nil {
				return err
			}
			if o.Lang == scaffold.Go {
				if o.Checkout, err = findCheckout(a, checkout); err != nil {
					return err
				}
			}
			files, err := scaffold.Write(o.Name, o)
			switch {
			case errors.Is(err, fs.ErrExist):
				return cliapp.Usagef("cannot create plugin %s: %s already exists; choose another name or move it", limits.Quote(o.Name), o.Name)
			case err != nil:
				return cliapp.Failf("OUTPUT", "plugin new: %v", err)
			}
			object := map[string]any{"dir": o.Name, "kind": o.Kind, "lang": o.Lang, "files": files, "module_dir": o.Checkout}
			return a.PrintResult(object, nextSteps(o, files)...)
		},
	}
	cmd.Flags().StringVar(&o.Lang, "lang", scaffold.Go, "language: go, python or node")
	cmd.Flags().StringVar(&checkout, "module-dir", "", "Dodona source directory (default $"+moduleDirVariable+", or the checkout whose bin/ contains this program)")
	cmd.Flags().BoolVar(&o.API, "api", false, "write an analysis that queries an HTTP API with a key")
	cmd.Flags().StringVar(&o.Module, "module", "", "path of the new module (default example.com/NAME)")
	return cmd
}

func checkNewOptions(cmd *cobra.Command, o scaffold.Options) error {
	switch {
	case scaffold.MainFiles[o.Lang] == "":
		return cliapp.Usagef("--lang is %s: must be go, python or node", limits.Quote(o.Lang))
	case o.API && o.Kind != "analysis":
		return cliapp.Usagef("--api applies only to analysis plugins")
	case strings.ContainsAny(o.Module, " \t\r\n\"'`()"):
		return cliapp.Usagef("--module is %s: must be a module path such as example.com/my-check", limits.Quote(o.Module))
	case o.Lang == scaffold.Go:
		return nil
	case o.Kind == "strategy":
		return cliapp.Usagef("--lang %s supports analysis and probe plugins; omit --lang to write a strategy in Go", o.Lang)
	}
	for _, flag := range []string{"api", "module", "module-dir"} {
		if cmd.Flags().Changed(flag) {
			return cliapp.Usagef("--%s applies only to --lang go", flag)
		}
	}
	return nil
}

// nextSteps lists the new files, and the commands that put the plugin to use.
func nextSteps(o scaffold.Options, files []string) []string {
	use := "dona policy set SERVICE --" + o.Kind + " " + o.Name
	if o.Kind == "analysis" {
		use = "dona rollout start SERVICE --canary v2 --stable v1 --provider errors=" + o.Name + " --max errors=0.05"
	}
	return []string{
		"wrote " + o.Name + "/: " + strings.Join(files, ", "),
		"your function:      " + o.Name + "/" + scaffold.MainFiles[o.Lang],
		"build and test it:  cd " + o.Name + " && make test",
		"run it:             cp bin/" + o.Name + " DATA_DIR/plugins/  (dona-host --dev; for other hosts, see dona plugin cluster install)",
		"use it:             " + use,
	}
}

// findCheckout returns the source tree that a Go plugin is built with, or "" if there is none.
func findCheckout(a *cliapp.App, dir string) (string, error) {
	source := "--module-dir"
	if dir == "" {
		source, dir = moduleDirVariable, a.Getenv(moduleDirVariable)
	}
	if dir != "" {
		if err := scaffold.IsCheckout(dir); err != nil {
			format := "%s is %s: the directory %v; specify a Dodona checkout"
			if source == moduleDirVariable {
				return "", cliapp.Configf(format, source, limits.Quote(dir), err)
			}
			return "", cliapp.Usagef(format, source, limits.Quote(dir), err)
		}
		return filepath.Abs(dir)
	}
	self, err := os.Executable()
	if err == nil {
		self, err = filepath.EvalSymlinks(self)
	}
	dir = filepath.Dir(filepath.Dir(self))
	if err != nil || scaffold.IsCheckout(dir) != nil {
		return "", nil //nolint:nilerr // the plugin gets a copy of the SDK instead
	}
	return dir, nil
}
