package applycmd

import (
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Prepare reads and checks the file of one service for dona ship, and returns the function that
// applies it. The host takes part in the check only if the service exists.
func Prepare(a *cliapp.App, c *cliapp.Conn, service, path string, exists bool) (apply func() error, err error) {
	request := &donav1.ApplyRequest{Reason: "dona ship"}
	if request.Files, err = readServiceFiles(a, []string{path}, nil); err != nil {
		return nil, err
	}
	client := donav1.NewDeclarativeClient(c.GRPC)
	var preview *donav1.ApplyReply
	if exists {
		preview, err = cliapp.Call(c, "diff", client.Diff, request)
	} else {
		preview, err = validate(request)
	}
	if err != nil {
		return nil, err
	}
	if len(preview.Problems) > 0 {
		return nil, showChanges(a, a.Print, preview, unchanged, render.Diff)
	}
	if preview.Regions != nil {
		return nil, cliapp.Configf("--file defines regions, and may configure only %s; use dona apply for regions", service)
	}
	for _, s := range preview.Services {
		if s.Service != service {
			return nil, cliapp.Configf("--file configures %s, and may configure only %s; use dona apply for other services", s.Service, service)
		}
	}
	return func() error {
		reply, err := cliapp.Call(c, "apply", client.Apply, request)
		if err != nil {
			return err
		}
		return showChanges(a, printerOf(a, c, reply), reply, unchanged, render.Applied)
	}, nil
}
