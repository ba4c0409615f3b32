package cli

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/process/buildinfo"
)

func versionCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Show the version of this program",
		Example: "  dona version",
		Args:    cliapp.Args(),
		RunE: func(*cobra.Command, []string) error {
			version, revision := buildinfo.Version(), ""
			if info, ok := debug.ReadBuildInfo(); ok {
				for _, s := range info.Settings {
					if s.Key == "vcs.revision" {
						revision = s.Value
					}
				}
			}
			object := struct {
				Version  string `json:"version"`
				Revision string `json:"revision,omitempty"`
				Go       string `json:"go"`
				Platform string `json:"platform"`
			}{version, revision, runtime.Version(), runtime.GOOS + "/" + runtime.GOARCH}
			return a.PrintResult(object, fmt.Sprintf("dona %s %s %s/%s", version, runtime.Version(), runtime.GOOS, runtime.GOARCH))
		},
	}
}
