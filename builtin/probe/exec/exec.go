// Package exec is the built-in probe "exec". It checks an endpoint with an installed command,
// such as a Nagios plugin or a shell script. Package builtin registers it.
package exec

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/builtin/internal/command"
	"github.com/dodona-project/dodona/builtin/internal/reach"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Name is the plugin's name.
const Name = "exec"

// cannotExecute is the first exit code with which a shell reports its own failures.
const cannotExecute = 126

// Config is a policy's probe_config.
type Config struct {
	reach.Ports
	Command      string   `json:"command" jsonschema:"maxLength=63,description=name of an installed command"`
	AllowWarning bool     `json:"allow_warning,omitempty" jsonschema:"description=treat exit code 1 as healthy; check_http returns it for 4xx"`
	Allow        []string `json:"allow,omitempty" jsonschema:"enum=loopback,enum=link-local,enum=metadata,description=address classes to allow that are denied by default"`
}

// Probe implements the plugin.
type Probe struct{}

// Configure checks that the command is installed and usable as a probe.
func (Probe) Configure(_ context.Context, c Config) error {
	cmd, err := find(c.Command)
	if err != nil {
		return err
	}
	example := values(nil, "", netip.AddrPortFrom(netip.IPv4Unspecified(), 0))
	for _, p := range labelPlaceholder.FindAllStringSubmatch(strings.Join(cmd.Args, " "), -1) {
		example[p[1]] = ""
	}
	_, err = cmd.Expand(example)
	return errors.Join(err, reach.CheckAllow(c.Allow))
}

func find(name string) (command.Command, error) {
	cmd, err := command.Find(name)
	if err == nil && len(cmd.Env) > 0 && len(cmd.Networks) == 0 {
		err = fmt.Errorf("command %s receives secrets, so it must be installed with --network to serve as a probe", name)
	}
	return cmd, err
}

var (
	labelPlaceholder = regexp.MustCompile(`\{\{(label_[a-z0-9_]+)\}\}`)
	notInVariable    = regexp.MustCompile(`[^a-z0-9]`)
)

// values returns the command's placeholders. Endpoints choose their own labels, so it omits
// those that a careless script could mistake for an option, a path or shell syntax.
func values(req *pluginv1.CheckRequest, hostname string, to netip.AddrPort) map[string]string {
	all := map[string]string{"hostname": hostname, "host": to.Addr().String(), "port": strconv.Itoa(int(to.Port())), "address": to.String()}
	addIfSafe := func(name, value string) {
		if _, err := (command.Command{}).Expand(map[string]string{"value": value}); err == nil {
			all[name] = value
		}
	}
	addIfSafe("service", req.GetService())
	addIfSafe("variant", req.GetVariant())
	for _, key := range slices.Sorted(maps.Keys(req.GetLabels())) {
		addIfSafe("label_"+notInVariable.ReplaceAllString(strings.ToLower(key), "_"), req.Labels[key])
	}
	return all
}

// Check runs the command once.
func (Probe) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	c, _ := plugin.Config[Config](ctx)
	if req.GetProxy() != nil {
		return nil, errors.New("the exec probe checks service endpoints, not proxies")
	}
	cmd, err := find(c.Command)
	if err != nil {
		return nil, err
	}
	address, err := c.Address(req)
	if err != nil {
		return reach.Failed(ctx, err), nil
	}
	allow, forwarded := c.Allow, req.GetForwardedTo() != ""
	if forwarded {
		allow = append(slices.Clone(allow), reach.Loopback)
	}
	hostname, port, _ := reach.SplitAddress(address) // Address has checked it
	addresses, err := reach.Dialer{Policy: reach.Allowing(allow)}.Resolve(ctx, hostname)
	if err != nil {
		return reach.Failed(ctx, err), nil
	}
	// A command tries one address, and servers listen on IPv4 more often.
	ip := addresses[max(0, slices.IndexFunc(addresses, func(a netip.Addr) bool { return a.Unmap().Is4() }))].Unmap()
	if len(cmd.Networks) > 0 && !slices.ContainsFunc(cmd.Networks, func(p netip.Prefix) bool { return p.Contains(ip) }) {
		return reach.Failed(ctx, &reach.Refusal{What: ip.String(), Why: "it is outside the networks of command " + cmd.Name}), nil
	}
	to := netip.AddrPortFrom(ip, port)
	if forwarded {
		to, err = netip.ParseAddrPort(req.GetEndpointAddress())
	}
	if err != nil {
		return nil, err
	}
	result, err := cmd.Run(ctx, values(req, hostname, to))
	if errors.Is(err, context.DeadlineExceeded) {
		return reach.Failed(ctx, err), nil
	} else if err != nil {
		return nil, err
	}
	reply := &pluginv1.CheckReply{Detail: result.Summary()}
	switch code := result.Code; {
	case code == command.OK, code == command.Warning && c.AllowWarning:
		reply.Result = controlplanev1.HealthObservation_RESULT_SUCCESS
	case code == command.Unknown, code >= cannotExecute:
		reply.Result = controlplanev1.HealthObservation_RESULT_INCONCLUSIVE
	default:
		reply.Result, reply.ErrorClass = controlplanev1.HealthObservation_RESULT_FAILURE, controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL
	}
	return reply, nil
}
