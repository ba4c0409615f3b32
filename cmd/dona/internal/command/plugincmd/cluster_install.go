package plugincmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/plugins/lock"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	platformPrefix = regexp.MustCompile(`^((?:linux|darwin)_[a-z0-9]+)=`)
	pluginIdentity = regexp.MustCompile(`^([a-z]+)/([^@/]+)@(.+)$`)
)

func clusterInstallCommand(a *cliapp.App) *cobra.Command {
	var keyFile, as string
	var force bool
	var command commandFlags
	cmd := &cobra.Command{
		Use:   "install SOURCE... [--key FILE] [--exec NAME [-- ARG...]]",
		Short: "Sign a plugin and install or upgrade it on every member",
		Example: `  dona plugin cluster install bin/my-check
  dona plugin cluster install --exec smoke smoke.sh --key signing.key -- {{canary}}`,
		Long: `Sign a plugin, upload it and pin it for the cluster. Each host, and for a probe each
checker, first tries it on current targets beside the old version. If one rejects it,
the old version keeps serving everywhere. The default --timeout is five minutes.

Give one SOURCE per platform: a program, a script, a directory or NAME.tar.gz with a script
called NAME, or https://...#sha256=HEX. A prefix such as linux_arm64= limits a script to a
platform. Unless you use --as, a copy is run with --describe to read its name and version.

Without --key or DONA_PLUGIN_KEY, the key is plugin-signing.key next to the identity's
directory, where dona-host init puts it, or else in /etc/dona, where dona setup does.`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, sources []string) error {
			m := &donav1.PluginManifest{Env: command.env, Networks: command.networks}
			if dash := cmd.ArgsLenAtDash(); dash >= 0 && command.name != "" {
				sources, m.Args = sources[:dash], sources[dash:]
			}
			parts := pluginIdentity.FindStringSubmatch(as)
			keyFile, noKey := signingKeyFile(a, keyFile)
			switch {
			case len(sources) == 0:
				return cliapp.Usagef("%s requires SOURCE; see %[1]s --help", cmd.CommandPath())
			case noKey != nil:
				return noKey
			case as != "" && (parts == nil || parts[1] == lock.KindCommand || command.name != ""):
				return cliapp.Usagef("--as must be KIND/NAME@VERSION, such as probe/my-probe@1.2.0, and cannot be combined with --exec")
			case command.name != "":
				m.Kind, m.Name = lock.KindCommand, command.name
			case len(m.Env)+len(m.Networks) > 0:
				return cliapp.Usagef("--env and --network require --exec")
			case as != "":
				m.Kind, m.Name, m.Version = parts[1], parts[2], parts[3]
			}
			key, err := lock.ReadPrivateKey(keyFile)
			if err != nil {
				return cliapp.Configf("signing key: %v", err)
			}
			work, err := os.MkdirTemp("", "dona-plugin-")
			if err != nil {
				return cliapp.Failf("PLUGIN", "%v", err)
			}
			defer func() { _ = os.RemoveAll(work) }()
			files, err := collect(cmd.Context(), work, sources, m)
			if err != nil {
				return cmp.Or(cmd.Context().Err(), cliapp.Failf("PLUGIN", "%v", err))
			}
			p, err := lock.SignManifest(m, key)
			if err != nil {
				return cliapp.Usagef("%v", err)
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				c.SetDefaultTimeout(cmd, changeTimeout)
				for i, file := range files {
					if err := a.Busy("upload for "+m.Artifacts[i].Platform, func() error { return upload(c, p, m.Artifacts[i], file) }); err != nil {
						return err
					}
				}
				return changePin(a, c, "install of "+m.Name, &donav1.ChangePluginPinRequest{Change: &donav1.ChangePluginPinRequest_Install{Install: p}, Force: force})
			})
		},
	}
	command.add(cmd)
	cmd.Flags().StringVar(&keyFile, "key", "", "file with the private signing key (default $DONA_PLUGIN_KEY)")
	cmd.Flags().StringVar(&as, "as", "", "the plugin's `KIND/NAME@VERSION`, if no SOURCE can run on this machine")
	cmd.Flags().BoolVar(&force, "force", false, forcePinHelp)
	return cmd
}

// collect adds the sources to a manifest and completes it. It returns each artifact's file.
func collect(ctx context.Context, work string, sources []string, m *donav1.PluginManifest) (files []string, err error) {
	var describeErr error
	for i, source := range sources {
		artifact, dir := new(donav1.PluginArtifact), filepath.Join(work, fmt.Sprint(i))
		if prefix := platformPrefix.FindStringSubmatch(source); prefix != nil {
			artifact.Platform, source = prefix[1], source[len(prefix[0]):]
		}
		file := dir + ".artifact"
		name, err := obtain(ctx, source, file, artifact)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		entry := cmp.Or(m.Name, strings.TrimSuffix(strings.TrimSuffix(name, ".tar.gz"), ".tgz"))
		if m.Kind == lock.KindCommand {
			m.Program = cmp.Or(m.Program, name)
			entry = m.Program
		}
		dir = filepath.Join(dir, filepath.Base(entry))
		program := filepath.Join(dir, entry)
		err = lock.Unpack(file, dir, entry)
		contents, _ := os.ReadDir(dir) // err has the cause
		if len(contents) > 1 && m.Kind == lock.KindCommand {
			return nil, fmt.Errorf("%s: --exec requires a single file; run a test suite in CI instead, through dona rollout preview", name)
		}
		platform, platformErr := lock.ProgramPlatform(program)
		if err := cmp.Or(err, platformErr); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		if artifact.Platform = cmp.Or(artifact.Platform, platform); platform != lock.AnyPlatform && platform != artifact.Platform {
			return nil, fmt.Errorf("%s is built for the platform %s, not %s", name, platform, artifact.Platform)
		}
		if len(contents) > 1 {
			program = dir
		}
		if m.Name == "" {
			var p installedPlugin
			if p, describeErr = installPlugin(ctx, filepath.Join(work, "described"), program, "", true); describeErr == nil {
				m.Kind, m.Name, m.Version = p.Kind, p.Name, p.Version
			} else {
				describeErr = errors.New(strings.ReplaceAll(describeErr.Error(), program, name))
			}
		}
		m.Artifacts, files = append(m.Artifacts, artifact), append(files, file)
	}
	if m.Name == "" {
		return nil, fmt.Errorf("%w; if it is for other machines, use --as KIND/NAME@VERSION", describeErr)
	}
	if m.Kind == lock.KindCommand { // it has no version of its own
		sum := sha256.New()
		fmt.Fprintf(sum, "%q %q %q %q", m.Program, m.Args, m.Env, m.Networks)
		for _, artifact := range m.Artifacts {
			fmt.Fprintln(sum, artifact.Platform, artifact.Digest)
		}
		m.Version = fmt.Sprintf("0.0.0+%x", sum.Sum(nil)[:6])
	}
	return files, nil
}

// obtain copies, archives or downloads a source to file, and fills in the artifact. It
// returns the source's base name.
func obtain(ctx context.Context, source, file string, artifact *donav1.PluginArtifact) (name string, err error) {
	address, digest, _ := strings.Cut(source, "#sha256=")
	location, _, hasQuery := strings.Cut(address, "?")
	out, err := os.Create(file)
	if name = path.Base(location); err != nil {
		return name, err
	}
	defer func() { _ = out.Close() }()
	want := "sha256:" + strings.ToLower(digest)
	switch {
	case !strings.Contains(source, "://"):
		absolute, absErr := filepath.Abs(source)
		name, want, err = filepath.Base(absolute), "", cmp.Or(absErr, copyLocal(source, out))
	case !strings.HasPrefix(source, "https://") || !lock.ValidDigest(want):
		err = errors.New("a URL must start with https:// and end with #sha256= and 64 hex digits")
	default:
		if host, _, _ := strings.Cut(location[len("https://"):], "/"); !hasQuery && !strings.Contains(host, "@") {
			artifact.Url = address // the others may contain credentials
		}
		ctx, cancel := context.WithTimeout(ctx, changeTimeout)
		defer cancel()
		err = lock.Download(ctx, address, lock.MaxArtifactSize, out)
	}
	if err == nil {
		artifact.Digest, artifact.Size, err = lock.SumFile(file)
	}
	if err == nil && want != "" && artifact.Digest != want {
		err = fmt.Errorf("the download has the digest %s: expected %s", artifact.Digest, want)
	}
	return name, err
}

func copyLocal(source string, to io.Writer) error {
	switch info, err := os.Stat(source); {
	case err != nil:
		return err
	case info.IsDir():
		return lock.Pack(source, to)
	case !info.Mode().IsRegular() || info.Size() > lock.MaxArtifactSize:
		return fmt.Errorf("must be a directory or a regular file within the limit of %d bytes", lock.MaxArtifactSize)
	}
	f, err := os.Open(source)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	_, err = io.Copy(to, f)
	return err
}

func upload(c *cliapp.Conn, p *donav1.SignedPlugin, artifact *donav1.PluginArtifact, file string) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return cliapp.Failf("PLUGIN", "%v", err)
	}
	for offset := 0; offset < len(data); offset += lock.ChunkSize {
		reply, err := cliapp.Call(c, "upload", donav1.NewClusterPluginsClient(c.GRPC).UploadPluginArtifact, &donav1.UploadPluginArtifactRequest{
			Plugin: p, Digest: artifact.Digest, Offset: int64(offset), Data: data[offset:min(offset+lock.ChunkSize, len(data))],
		})
		if err != nil || reply.GetComplete() {
			return err
		}
	}
	return nil
}
