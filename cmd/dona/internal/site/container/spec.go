package container

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
)

// The variables that configure a container.
const (
	ArgsVariable    = "CONTAINER_ARGS"
	CommandVariable = "CONTAINER_COMMAND"
	PortVariable    = "CONTAINER_PORT"

	// NamesVariable is set by the unit of a site with an engine. It names a file that lists the
	// variables of the settings files, which only root can read.
	NamesVariable = "DONA_CONTAINER_VARIABLES"

	forwardedIPs = "FORWARDED_ALLOW_IPS"
)

// IsOwnVariable reports whether a variable configures Dodona, and not the application.
func IsOwnVariable(name string) bool {
	own := []string{"COMMAND", "RUN_ARGS", "PORT", ArgsVariable, CommandVariable, PortVariable}
	return strings.HasPrefix(name, "DONA_") || slices.Contains(own, name)
}

// A Spec describes the containers of one version. The caller runs their commands with the
// version's variables in the environment.
type Spec struct {
	image   string
	port    string
	flags   []string
	command []string
}

// NewSpec combines an image with the variables of its version.
func (e Engine) NewSpec(ctx context.Context, service string, image *Image, variables map[string]string) (*Spec, error) {
	port, err := choosePort(service, image, variables[PortVariable])
	if err != nil {
		return nil, err
	}
	command, err := envflags.Split(strings.ReplaceAll(variables[CommandVariable], "{port}", port))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", CommandVariable, err)
	}
	args, err := envflags.Split(variables[ArgsVariable])
	if err := cmp.Or(err, checkArgs(service, args)); err != nil {
		return nil, fmt.Errorf("%s: %w", ArgsVariable, err)
	}
	gateways, err := e.gateways(ctx, args)
	if err != nil {
		return nil, err
	}
	logLimit, err := e.logLimit(ctx, args)
	if err != nil {
		return nil, err
	}
	flags := append([]string{"--rm", "--init", "--pull", "never", "-e", "PORT=" + port}, logLimit...)
	for _, m := range image.Mounts {
		if m.Volume && providesVolume(args, m.Target) { // the settings have changed since the installation
			continue
		}
		flags = append(flags, "--mount", "type=bind,source="+m.Source+",target="+m.Target)
	}
	if _, set := variables[forwardedIPs]; !set && gateways != "" {
		flags = append(flags, "-e", forwardedIPs+"="+gateways)
	}
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		if !IsOwnVariable(name) {
			flags = append(flags, "-e", name)
		}
	}
	return &Spec{image: image.ID, port: port, flags: append(flags, args...), command: command}, nil
}

// TemporaryVolumes returns the clean paths of an inspected image's volumes on which nothing is
// mounted. The engine deletes their data with the container. It omits the directories for sockets, PID
// files and temporary files, which two versions must not share.
func (s *Spec) TemporaryVolumes(image *Image) (volumes []string) {
	for _, volume := range image.volumes {
		volume = path.Join("/", volume)
		isRuntime := strings.HasPrefix(strings.TrimPrefix(volume, "/var")+"/", "/run/")
		if volume != "/tmp" && !isRuntime && !providesVolume(s.flags, volume) {
			volumes = append(volumes, volume)
		}
	}
	slices.Sort(volumes)
	return slices.Compact(volumes)
}

// providesVolume reports whether the flags may mount something on a path.
func providesVolume(flags []string, target string) bool {
	return slices.Contains(mountTargets(flags), target) || len(flagValues(flags, "--volumes-from")) > 0
}

// Port returns the port inside the container on which the application must listen.
func (s *Spec) Port() string { return s.port }

// daemonConfig is a variable for tests.
var daemonConfig = "/etc/docker/daemon.json"

// logLimit returns the flags that limit the engine's own copy of the output, which the journal also
// has. The user's settings take precedence, and the other drivers either rotate or store nothing.
func (e Engine) logLimit(ctx context.Context, args []string) ([]string, error) {
	config, _ := os.ReadFile(daemonConfig) // it is optional
	options := strings.Join(flagValues(args, "--log-opt"), " ") + string(config)
	if len(flagValues(args, "--log-driver")) > 0 || strings.Contains(options, "max-size") {
		return nil, nil
	}
	if driver, err := e(ctx, "info", "--format", "{{.LoggingDriver}}"); driver != "json-file" {
		return nil, err
	}
	return []string{"--log-opt", "max-size=5m"}, nil
}

// IsPort reports whether text is a port number.
func IsPort(text string) bool {
	port, err := strconv.ParseUint(text, 10, 16)
	return err == nil && port > 0
}

func choosePort(service string, image *Image, configured string) (string, error) {
	switch {
	case IsPort(configured):
		return configured, nil
	case configured != "":
		return "", fmt.Errorf("%s must be between 1 and 65535, got %q", PortVariable, configured)
	case len(image.Ports) == 1:
		return image.Ports[0], nil
	}
	exposed := cmp.Or(strings.Join(image.Ports, " and "), "no TCP port")
	return "", fmt.Errorf("the image exposes %s; specify its HTTP port with: dona setup %s --port PORT", exposed, service)
}

// checkArgs rejects the flags that would take the container's port or lifetime from Dodona, or
// give it the site's identity.
func checkArgs(service string, args []string) error {
	for _, flag := range []string{"-p", "--publish", "-P", "--publish-all", "-d", "--detach", "--name", "--restart"} {
		if len(flagValues(args, flag)) > 0 {
			return fmt.Errorf("remove %s, because Dodona names, publishes and restarts the container", flag)
		}
	}
	if names := networks(args); slices.Contains(names, "host") || slices.Contains(names, "none") {
		return errors.New("the networks host and none cannot publish a port; use a bridge network")
	}
	state := "/var/lib/" + service
	for _, source := range mountSources(args) {
		if path.Clean(source) == state {
			return fmt.Errorf("%s has the site's identity; mount a volume or a subdirectory instead", state)
		}
	}
	return nil
}

// gateways returns the addresses from which the container gets this machine's requests.
func (e Engine) gateways(ctx context.Context, args []string) (string, error) {
	inspect := []string{"network", "inspect", "--format", "{{range .IPAM.Config}}{{.Subnet}},{{.Gateway}} {{end}}", "--"}
	out, err := e(ctx, append(inspect, networks(args)...)...)
	var addresses []string
	for _, pair := range strings.Fields(out) {
		subnet, gateway, _ := strings.Cut(pair, ",")
		if prefix, err := netip.ParsePrefix(subnet); err == nil { // a new engine omits the default gateway
			addresses = append(addresses, cmp.Or(gateway, prefix.Masked().Addr().Next().String()))
		}
	}
	return strings.Join(addresses, ","), err
}

// Serve returns the command that runs the application, and publishes it only at address, an IP:PORT.
func (s *Spec) Serve(name, address string) []string {
	return slices.Concat([]string{Docker, "run", "--name", name, "-p", address + ":" + s.port}, s.flags, []string{s.image}, s.command)
}

var plainCommand = regexp.MustCompile(`^[\w./][\w./-]*( +[\w@%+=:,./-]+)*$`)

// ShellWords returns the arguments that run a shell command. Plain words run without a shell, which
// some images lack.
func ShellWords(command string) []string {
	if plainCommand.MatchString(command) {
		return strings.Fields(command)
	}
	return []string{"/bin/sh", "-c", command}
}

// Task returns the command that runs a program in place of the image's entry point, with the caller's
// stdin. It publishes no port, so the image's health check is off.
func (s *Spec) Task(name string, words []string, terminal bool) []string {
	run := []string{Docker, "run", "--name", name, "--interactive"}
	if terminal {
		run = append(run, "--tty", "-e", "TERM")
	}
	if !slices.ContainsFunc(s.flags, func(flag string) bool { return strings.HasPrefix(flag, "--health-") }) {
		run = append(run, "--no-healthcheck")
	}
	return slices.Concat(run, s.flags, []string{"--entrypoint", words[0], s.image}, words[1:])
}

// Check creates a container without starting it, so that an error of the engine is not mistaken for
// a crash of the version.
func (e Engine) Check(ctx context.Context, s *Spec, name string) error {
	if err := e.Remove(ctx, name); err != nil {
		return err
	}
	_, err := e(ctx, slices.Concat([]string{"create", "--name", name}, s.flags, []string{s.image}, s.command)...)
	return cmp.Or(err, e.Remove(context.WithoutCancel(ctx), name))
}
