package flagcmd

import (
	"encoding/json"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// explainForService shows flags as the workloads of another service receive them. The host
// evaluates them, because a status does not show which ones it withholds.
func explainForService(a *cliapp.App, c *cliapp.Conn, request *donav1.ExplainRequest, caller, flag string) error {
	request.CallerService, request.Flag = caller, flag
	reply, err := cliapp.Call(c, "explanation of "+request.Service, donav1.NewInsightsClient(c.GRPC).Explain, request)
	if err != nil {
		return err
	}
	values := []explainedFlag{}
	var lines []string
	for _, f := range reply.Flags {
		explained := explainedFlag{Flag: f.Flag, Variant: f.Variant, Reason: f.Reason.String(), Detail: f.Detail}
		if f.ValueJson != "" {
			explained.Value = json.RawMessage(f.ValueJson)
		}
		values = append(values, explained)
		lines = append(lines, a.Style().Stage(explained.stage())...)
	}
	switch {
	case flag != "" && len(values) == 1:
		return a.PrintResult(values[0], lines...)
	case len(values) == 0:
		lines = []string{"service " + request.Service + " has no value flags"}
	}
	return a.PrintResult(map[string]any{"service": request.Service, "version": reply.Version, "values": values}, lines...)
}
