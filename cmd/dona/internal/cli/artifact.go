package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (a *app) artifactCommand() *cobra.Command {
	return group("artifact", "Register, list and delete the builds of a service",
		a.artifactRegisterCommand(), a.artifactListCommand(), a.artifactDeleteCommand())
}

func (a *app) artifactRegisterCommand() *cobra.Command {
	request := &donav1.RegisterArtifactRequest{}
	var labels []string
	cmd := &cobra.Command{
		Use:   "register SERVICE --version VERSION --digest sha256:HEX",
		Short: "Register an immutable build artifact",
		Long: `Register an immutable build artifact. Registering a version again with the same digest
has no effect; a different digest is rejected.

  dona artifact register checkout --version 1.4.2 \
    --digest "sha256:$(sha256sum checkout.tar | cut -d' ' -f1)" --uri oci://registry.example.com/checkout`,
		Args: positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			request.Service = args[0]
			if err := limits.Version(request.Version); err != nil {
				return usage("--version %v", err)
			}
			if err := limits.Digest(request.Digest); err != nil {
				return usage("--digest %v", err)
			}
			if request.Labels, err = assignments("--label", labels); err != nil {
				return err
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				artifact, err := call(c, "artifact of "+request.Service, c.control.RegisterArtifact, request)
				if err != nil {
					return err
				}
				return a.answer(artifact, func() []string { return a.style().Artifacts([]*donav1.Artifact{artifact}) })
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.Version, "version", "", "artifact version")
	fl.StringVar(&request.Digest, "digest", "", "content digest, as sha256:HEX")
	fl.StringVar(&request.Uri, "uri", "", "artifact location; must not contain a password")
	fl.StringArrayVar(&labels, "label", nil, "NAME=VALUE; may be repeated")
	return cmd
}

// assignments reads NAME=VALUE texts.
func assignments(flag string, texts []string) (map[string]string, error) {
	if len(texts) == 0 {
		return nil, nil
	}
	out := map[string]string{}
	for _, text := range texts {
		name, value, found := strings.Cut(text, "=")
		if !found || name == "" {
			return nil, usage("%s must be NAME=VALUE, got %s", flag, limits.Quote(text))
		}
		if _, twice := out[name]; twice {
			return nil, usage("%s specifies %s twice", flag, limits.Quote(name))
		}
		out[name] = value
	}
	return out, nil
}

func (a *app) artifactListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list SERVICE",
		Short: "List the builds of a service, newest first",
		Args:  positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "artifacts of "+args[0], c.control.ListArtifacts, &donav1.ListArtifactsRequest{Service: args[0]})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string {
					if len(reply.GetArtifacts()) == 0 {
						return []string{args[0] + " has no artifacts"}
					}
					return a.style().Artifacts(reply.GetArtifacts())
				})
			})
		},
	}
}

func (a *app) releaseCommand() *cobra.Command {
	return group("release", "Create, list and delete the releases of a service",
		a.releaseCreateCommand(), a.releaseListCommand(), a.releaseDeleteCommand())
}

func (a *app) releaseCreateCommand() *cobra.Command {
	request := &donav1.CreateReleaseRequest{}
	var config []string
	cmd := &cobra.Command{
		Use:   "create SERVICE --artifact VERSION --variant VARIANT",
		Short: "Create a numbered release from a build, a variant and a configuration",
		Args:  positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			request.Service = args[0]
			if err := limits.Name(request.Variant); err != nil {
				return usage("--variant %v", err)
			}
			if !strings.Contains(request.ArtifactId, ":") { // a version of this service
				if err := limits.Version(request.ArtifactId); err != nil {
					return usage("--artifact %v", err)
				}
				request.ArtifactId = request.Service + ":" + request.ArtifactId
			}
			if request.Config, err = assignments("--set", config); err != nil {
				return err
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				release, err := call(c, "release of "+request.Service, c.control.CreateRelease, request)
				if err != nil {
					return err
				}
				return a.answer(release, func() []string { return a.style().Releases([]*donav1.Release{release}) })
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&request.ArtifactId, "artifact", "", "artifact version or ID")
	fl.StringVar(&request.Variant, "variant", "", "variant that the release's endpoints register with")
	fl.StringArrayVar(&config, "set", nil, "configuration entry, as NAME=VALUE; may be repeated")
	return cmd
}

func (a *app) releaseListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list SERVICE",
		Short: "List the releases of a service, newest first",
		Args:  positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "releases of "+args[0], c.control.ListReleases, &donav1.ListReleasesRequest{Service: args[0]})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string {
					if len(reply.GetReleases()) == 0 {
						return []string{fmt.Sprintf("%s has no releases", args[0])}
					}
					return a.style().Releases(reply.GetReleases())
				})
			})
		},
	}
}
