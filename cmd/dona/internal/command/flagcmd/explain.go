package flagcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

type explainFlags struct {
	unit    string
	flag    string
	zone    string
	attrs   []string
	regions []string

	callerRegion  string
	callerService string
}

func explainCommand(a *cliapp.App) *cobra.Command {
	var f explainFlags
	cmd := &cobra.Command{
		Use:   "explain SERVICE",
		Short: "Show how a request would be routed, stage by stage",
		Example: `  dona explain checkout --unit user-42 --attr country=CH --attr age:int=30 --region eu-west
  dona explain checkout --attr groups=beta --attr groups=staff --attr 'org:json={"plan": "pro"}'
  dona explain checkout --caller-region eu-west
  dona explain checkout --caller-service shop`,
		Long: `The command runs the SDK's routing code locally on the current snapshot. Nothing is
counted or reported. Value flags follow the decision; --flag shows one flag only. To test
a scheduled rule, pass --attr @now=2026-06-01.

Without --caller-region, the caller is in a defined region that has no boundary. With it,
the host makes the decision.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("caller-region") {
				if err := limits.Name(f.callerRegion); err != nil {
					return cliapp.Usagef("--caller-region %v", err)
				}
			}
			if cmd.Flags().Changed("caller-service") {
				if err := limits.Service(f.callerService); err != nil {
					return cliapp.Usagef("--caller-service %v", err)
				}
			}
			request, forCaller, err := f.requests(args[0])
			if err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				if f.callerService != "" {
					return explainForService(a, c, forCaller, f.callerService, f.flag)
				}
				return explain(a, c, args[0], f.flag, f.zone, request, forCaller)
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.unit, "unit", "", "targeting key of the request, such as a user, session or tenant ID")
	fl.StringVar(&f.flag, "flag", "", "evaluate only this flag")
	fl.StringArrayVar(&f.attrs, "attr", nil, "targeting attribute, as NAME=VALUE for a string, or NAME:TYPE=VALUE for int, float, bool or json; repeat a name for a list")
	fl.StringSliceVar(&f.regions, "region", nil, "regions allowed to serve this request; repeatable")
	fl.StringVar(&f.zone, "zone", "", "zone of the caller, to show that zone's plan")
	fl.StringVar(&f.callerRegion, "caller-region", "", "region of the caller, to apply that region's boundary; cannot be combined with --zone")
	fl.StringVar(&f.callerService, "caller-service", "", "show only the value flags, as this service receives them, and why it does not receive one")
	return cmd
}

// requests returns the request to explain and, with --caller-region or --caller-service, the same for the host.
func (f *explainFlags) requests(service string) (request decide.Request, forCaller *donav1.ExplainRequest, err error) {
	request = decide.Request{Unit: f.unit, Regions: f.regions}
	if err := limits.OptionalName(f.zone); err != nil {
		return request, nil, cliapp.Usagef("--zone %v", err)
	}
	if f.zone != "" && f.callerRegion != "" {
		return request, nil, cliapp.Usagef("--caller-region cannot be combined with --zone")
	}
	values := map[string][]any{}
	for _, text := range f.attrs {
		name, value, err := parseAttribute(text)
		if err != nil {
			return request, nil, err
		}
		values[name] = append(values[name], value)
	}
	attributes := map[string]any{}
	for name, list := range values {
		var value any = list
		if len(list) == 1 {
			value = list[0]
		}
		attributes[name] = value
		request.Attributes = append(request.Attributes, decide.Any(name, value))
	}
	if f.callerRegion != "" || f.callerService != "" {
		forCaller, err = f.callerRequest(service, attributes)
	}
	return request, forCaller, err
}

func parseAttribute(text string) (name string, value any, err error) {
	key, raw, ok := strings.Cut(text, "=")
	name, kind, _ := strings.Cut(key, ":")
	if !ok || name == "" {
		return "", nil, cliapp.Usagef("--attr must be NAME=VALUE or NAME:TYPE=VALUE, got %s", limits.Quote(text))
	}
	switch kind {
	case "", "text":
		value = raw
	case "int":
		var n *big.Int
		n, ok = new(big.Int).SetString(raw, 10)
		value = json.Number(n.String())
	case "float":
		value, err = strconv.ParseFloat(raw, 64)
	case "bool":
		value, err = strconv.ParseBool(raw)
	case "json":
		decoder := json.NewDecoder(strings.NewReader(raw))
		decoder.UseNumber()
		ok, err = json.Valid([]byte(raw)), decoder.Decode(&value)
	default:
		return "", nil, cliapp.Usagef("--attr %s has type %s: must be text, int, float, bool or json", limits.Quote(name), limits.Quote(kind))
	}
	if !ok || err != nil {
		return "", nil, cliapp.Usagef("--attr %s is %s: not a valid %s", limits.Quote(name), limits.Quote(raw), kind)
	}
	return name, value, nil
}

func explain(a *cliapp.App, c *cliapp.Conn, service, flag, zone string, request decide.Request, forCaller *donav1.ExplainRequest) error {
	reply, err := c.Status(service)
	if err != nil {
		return err
	}
	program, err := decide.CompileForZone(reply.GetConfig(), nil, zone)
	if err != nil {
		return cliapp.Failf("SNAPSHOT", "explain %s: a client would reject this snapshot: %v", service, err)
	}
	warnAboutXDS(a, reply.GetWarnings(), flag)
	for _, f := range reply.GetConfig().GetFlags() {
		if flag == "" || f.Flag == flag || flagrule.IsSegment(f) {
			warnAboutDefinition(a, f)
		}
	}
	if flag != "" {
		explained, err := explainFlag(program, flag, request)
		if err != nil {
			return err
		}
		return a.PrintResult(explained, a.Style().Stage(explained.stage())...)
	}
	trace, boundary := program.Explain(request), ""
	if forCaller != nil && !trace.FlagsOnly { // flags have the same values in every boundary
		if trace, boundary, err = explainForCaller(c, forCaller); err != nil {
			return err
		}
	}
	assumed := forCaller == nil && len(reply.GetConfig().GetBoundaries().GetByRegion()) > 0
	if assumed && !trace.FlagsOnly {
		trace.Stages = slices.Insert(trace.Stages, 0, assumedBoundaryStage)
	}
	out := traceJSON(trace)
	out.Boundary = boundary
	if out.Values, err = explainValueFlags(program, reply.GetConfig().GetFlags(), request); err != nil {
		return err
	}
	lines := a.Style().Trace(trace)
	for _, explained := range out.Values {
		lines = append(lines, a.Style().Stage(explained.stage())...)
	}
	return a.PrintResult(out, lines...)
}

type stageJSON struct {
	Name   string   `json:"name"`
	Result string   `json:"result"`
	Detail []string `json:"detail,omitempty"`
}

type endpointJSON struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	Variant string `json:"variant"`
	Region  string `json:"region,omitempty"`
	Zone    string `json:"zone,omitempty"`
	MTLS    bool   `json:"mtls,omitempty"`
}

type decisionJSON struct {
	Service  string        `json:"service"`
	Version  uint64        `json:"version"`
	Boundary string        `json:"boundary,omitempty"`
	Stages   []stageJSON   `json:"stages"`
	Decision string        `json:"decision"`
	Reason   string        `json:"reason,omitempty"`
	Variant  string        `json:"variant,omitempty"`
	Flag     string        `json:"flag,omitempty"`
	Endpoint *endpointJSON `json:"endpoint,omitempty"`
	Error    string        `json:"error_detail,omitempty"`

	Values []explainedFlag `json:"values,omitempty"`
}

func traceJSON(t *decide.Trace) decisionJSON {
	r := t.Result
	out := decisionJSON{
		Service: t.Service, Version: t.Version, Decision: r.Kind.String(),
		Variant: r.Variant, Flag: r.Flag, Error: r.Error,
	}
	if r.Reason != 0 {
		out.Reason = r.Reason.String()
	}
	if r.Endpoint.ID != "" {
		e := endpointJSON(r.Endpoint)
		out.Endpoint = &e
	}
	for _, s := range t.Stages {
		out.Stages = append(out.Stages, stageJSON(s))
	}
	return out
}

// explainedFlag is the evaluation of one flag, apart from any routing decision.
type explainedFlag struct {
	Flag    string          `json:"flag"`
	Value   json.RawMessage `json:"value,omitempty"`
	Variant string          `json:"variant,omitempty"`
	Reason  string          `json:"reason"`
	Detail  []string        `json:"detail,omitempty"`
}

func explainFlag(p *decide.Program, key string, request decide.Request) (explainedFlag, error) {
	res, detail, err := p.ExplainFlag(key, request)
	out := explainedFlag{Flag: key, Variant: res.Variant, Reason: res.Reason.String(), Detail: detail}
	if errors.Is(err, decide.ErrNoFlag) {
		return out, cliapp.Failf("NOT_FOUND", "service %s has no flag %s", p.Service(), limits.Quote(key))
	} else if err != nil {
		return out, cliapp.Usagef("%v", err)
	}
	if res.Value != nil {
		out.Value = json.RawMessage(res.Value.JSON())
	}
	if res.Why != "" {
		out.Detail = append(out.Detail, res.Why)
	}
	return out, nil
}

func explainValueFlags(p *decide.Program, flags []*donav1.FlagRule, request decide.Request) (all []explainedFlag, err error) {
	for _, f := range flags {
		if !flagrule.Routes(f) && !flagrule.IsSegment(f) {
			explained, err := explainFlag(p, f.Flag, request)
			if err != nil {
				return nil, err
			}
			all = append(all, explained)
		}
	}
	return all, nil
}

func (f explainedFlag) stage() decide.Stage {
	result := "selects nothing"
	if f.Value != nil {
		result = fmt.Sprintf("is %.200s", f.Value)
	} else if f.Variant != "" {
		result = "selects " + f.Variant
	}
	return decide.Stage{Name: "flag " + f.Flag, Result: result + ": " + f.Reason, Detail: f.Detail}
}
