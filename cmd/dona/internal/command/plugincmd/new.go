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
	"github.com/dodona-project/dodona/host/limits"
)

// moduleDirVariable names the Dodona source directory.
const moduleDirVariable = "DONA_MODULE_DIR"

// scriptAdvice is for users without a checkout.
const scriptAdvice = "An analysis or a probe can also be a script, which requires no checkout: " +
	"dona plugin install --plugin-dir DIR --exec NAME SCRIPT (see docs/guides/canary-checks.md)"

// pluginName matches the plugin names that hosts accept.
var pluginName = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,62}$`)

func newCommand(a *cliapp.App) *cobra.Command {
	var checkout, module string
	var api bool
	cmd := &cobra.Command{
		Use:   "new KIND NAME",
		Short: "Create a Go module for a new plugin",
		Example: `  dona plugin new analysis my-check
  cd my-check && make test`,
		Long: `Create a plugin of KIND strategy, analysis or probe in a new directory NAME. The result is
a Go module with a working program, a conformance test and a Makefile.

The module requires the Dodona version of this program. If there is a source tree
(--module-dir, DONA_MODULE_DIR, or the checkout whose bin/ contains this program), go.mod
points to it with a relative "replace" directive instead.`,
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
		RunE: func(_ *cobra.Command, args []string) error {
			o := scaffold.Options{Kind: args[0], Name: args[1], Module: module, API: api, Version: scaffold.OwnVersion()}
			if api && o.Kind != "analysis" {
				return cliapp.Usagef("--api applies only to analysis plugins")
			}
			if strings.ContainsAny(module, " \t\r\n\"'`()") {
				return cliapp.Usagef("--module is %s: must be a module path such as example.com/my-check", limits.Quote(module))
			}
			var err error
			if o.Checkout, err = findCheckout(a, checkout); err != nil {
				return err
			}
			files, err := scaffold.Write(o.Name, o)
			switch {
			case errors.Is(err, fs.ErrExist):
				return cliapp.Usagef("cannot create plugin %s: %s already exists; choose another name or move it", limits.Quote(o.Name), o.Name)
			case err != nil:
				return cliapp.Failf("OUTPUT", "plugin new: %v", err)
			}
			object := map[string]any{"dir": o.Name, "kind": o.Kind, "files": files, "module_dir": o.Checkout}
			lines := []string{"wrote " + o.Name + "/: " + strings.Join(files, ", "), "build and test it:  cd " + o.Name + " && make test"}
			if o.Checkout == "" {
				lines = append(lines, scriptAdvice)
			}
			return a.PrintResult(object, lines...)
		},
	}
	cmd.Flags().StringVar(&checkout, "module-dir", "", "Dodona source directory (default $"+moduleDirVariable+", or the checkout whose bin/ contains this program)")
	cmd.Flags().BoolVar(&api, "api", false, "write an analysis that queries an HTTP API with a key")
	cmd.Flags().StringVar(&module, "module", "", "path of the new module (default example.com/NAME)")
	return cmd
}

// findCheckout finds the source that a new plugin is built with; empty if none is required.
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
		if scaffold.OwnVersion() != "" {
			return "", nil //nolint:nilerr // the module is downloaded instead
		}
		return "", cliapp.Configf("plugin new: cannot find the Dodona source tree; set --module-dir or %s. %s", moduleDirVariable, scriptAdvice)
	}
	return dir, nil
}
