// Package releasecmd implements dona artifact and dona release, which record the builds of a
// service. Package cli adds them to the command tree.
package releasecmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Commands returns the top-level commands of this package.
func Commands(a *cliapp.App) []*cobra.Command {
	return []*cobra.Command{artifactCommand(a), releaseCommand(a)}
}

func artifactCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("artifact", "Register, list and delete the builds of a service",
		artifactRegisterCommand(a), artifactListCommand(a), artifactDeleteCommand(a))
	cmd.Example = `  dona artifact register checkout --version 1.4.2 --digest "sha256:$DIGEST"`
	cmd.Long = `An artifact records the version and digest of a build, for "dona release create".
The usual way to release is "dona run", which needs no artifact.`
	return cmd
}

func artifactRegisterCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.RegisterArtifactRequest{}
	var labels []string
	cmd := &cobra.Command{
		Use:   "register SERVICE --version VERSION --digest sha256:HEX",
		Short: "Register an immutable build artifact",
		Example: `  dona artifact register checkout --version 1.4.2 \
    --digest "sha256:$(sha256sum checkout.tar | cut -d' ' -f1)" --uri oci://registry.example.com/checkout`,
		Long: `Registering a version again with the same digest has no effect; a different digest is
rejected.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			request.Service = args[0]
			if err := limits.Version(request.Version); err != nil {
				return cliapp.Usagef("--version %v", err)
			}
			if err := limits.Digest(request.Digest); err != nil {
				return cliapp.Usagef("--digest %v", err)
			}
			if request.Labels, err = cliapp.ParseAssignments("--label", labels); err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, "artifact of "+request.Service, c.Control.RegisterArtifact, request, func(artifact *donav1.Artifact) []string {
					return a.Style().Artifacts([]*donav1.Artifact{artifact})
				})
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.Version, "version", "", "artifact version")
	fl.StringVar(&request.Digest, "digest", "", "content digest, as sha256:HEX")
	fl.StringVar(&request.Uri, "uri", "", "artifact location; must not contain a password")
	fl.StringArrayVar(&labels, "label", nil, "label of the artifact, as `NAME=VALUE`; may be repeated")
	return cmd
}

func artifactListCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list SERVICE",
		Short: "List the builds of a service, newest first",
		Args:  cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			request := &donav1.ListArtifactsRequest{Service: args[0]}
			return cliapp.CallAndPrint(c, "artifacts of "+args[0], c.Control.ListArtifacts, request, func(reply *donav1.ListArtifactsReply) []string {
				return cliapp.ListOr(reply.GetArtifacts(), a.Style().Artifacts, args[0]+" has no artifacts")
			})
		}),
	}
}

func releaseCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("release", "Create, list and delete the releases of a service",
		releaseCreateCommand(a), releaseListCommand(a), releaseDeleteCommand(a))
	cmd.Example = "  dona release create checkout --artifact 1.4.2 --variant v2"
	cmd.Long = `A release record combines a build, a variant and a configuration, for "dona deploy start".
It moves no traffic. The usual way to release is "dona run", which needs no such record.`
	return cmd
}

func releaseCreateCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.CreateReleaseRequest{}
	var config []string
	cmd := &cobra.Command{
		Use:     "create SERVICE --artifact VERSION --variant VARIANT",
		Short:   "Create a numbered release from a build, a variant and a configuration",
		Example: "  dona release create checkout --artifact 1.4.2 --variant v2 --set POOL=8",
		Args:    cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			request.Service = args[0]
			if err := limits.Name(request.Variant); err != nil {
				return cliapp.Usagef("--variant %v", err)
			}
			if !strings.Contains(request.ArtifactId, ":") { // a version of this service
				if err := limits.Version(request.ArtifactId); err != nil {
					return cliapp.Usagef("--artifact %v", err)
				}
				request.ArtifactId = request.Service + ":" + request.ArtifactId
			}
			if request.Config, err = cliapp.ParseAssignments("--set", config); err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, "release of "+request.Service, c.Control.CreateRelease, request, func(release *donav1.Release) []string {
					return a.Style().Releases([]*donav1.Release{release})
				})
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.ArtifactId, "artifact", "", "artifact version or ID")
	fl.StringVar(&request.Variant, "variant", "", "variant that the release's endpoints register with")
	fl.StringArrayVar(&config, "set", nil, "configuration entry, as NAME=VALUE; may be repeated")
	return cmd
}

func releaseListCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list SERVICE",
		Short: "List the releases of a service, newest first",
		Args:  cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			request := &donav1.ListReleasesRequest{Service: args[0]}
			return cliapp.CallAndPrint(c, "releases of "+args[0], c.Control.ListReleases, request, func(reply *donav1.ListReleasesReply) []string {
				return cliapp.ListOr(reply.GetReleases(), a.Style().Releases, args[0]+" has no releases")
			})
		}),
	}
}

func releaseDeleteCommand(a *cliapp.App) *cobra.Command {
	return a.DeleteCommand("release", "SERVICE/NUMBER", "Delete a release that no active deployment uses",
		func(c *cliapp.Conn, id, reason string) (*donav1.Empty, error) {
			return cliapp.Call(c, "delete", c.Control.DeleteRelease, &donav1.DeleteReleaseRequest{ReleaseId: id, Reason: reason})
		})
}

func artifactDeleteCommand(a *cliapp.App) *cobra.Command {
	return a.DeleteCommand("artifact", "SERVICE:VERSION", "Delete an artifact that no release uses",
		func(c *cliapp.Conn, id, reason string) (*donav1.Empty, error) {
			return cliapp.Call(c, "delete", c.Control.DeleteArtifact, &donav1.DeleteArtifactRequest{ArtifactId: id, Reason: reason})
		})
}
