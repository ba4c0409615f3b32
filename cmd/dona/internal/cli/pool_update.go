package cli

import (
	"github.com/spf13/cobra"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func (a *app) poolUpdateCommands() (commands []*cobra.Command) {
	for _, u := range []struct {
		action            controlplanev1.UpdateProxyRequest_Action
		verb, short, done string
	}{
		{controlplanev1.UpdateProxyRequest_ACTION_DISABLE, "disable", "Stop using a proxy until you enable it", "disabled"},
		{controlplanev1.UpdateProxyRequest_ACTION_ENABLE, "enable", "Resume using a disabled proxy once it passes a check", "enabled"},
		{controlplanev1.UpdateProxyRequest_ACTION_REMOVE, "remove", "Remove a proxy until it is listed or imported again",
			`removed; if its source still lists it, use "dona pool disable" to keep it from returning`},
	} {
		commands = append(commands, &cobra.Command{
			Use:   u.verb + " PROXY",
			Short: u.short,
			Long:  u.short + ".\nPROXY is an ID from \"dona pool proxies\". Requests in flight are not interrupted.",
			Args:  positional("PROXY"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return a.withHost(cmd.Context(), func(c *connection) error {
					reply, err := call(c, u.verb, c.pool.UpdateProxy, &controlplanev1.UpdateProxyRequest{ProxyId: args[0], Action: u.action})
					if err != nil {
						return err
					}
					return a.answer(reply, func() []string { return []string{"proxy " + args[0] + " is " + u.done} })
				})
			},
		})
	}
	return commands
}
