package plugincmd

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/text/semver"
	"github.com/dodona-project/dodona/plugins/lock"
	"github.com/dodona-project/dodona/plugins/signingkey"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// changeTimeout is the default --timeout of a pin change, which waits twice for the members.
const changeTimeout = 5 * time.Minute

const forcePinHelp = "pin the version even if its trial fails; a member that cannot start it keeps the version that it has"

func clusterCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("cluster", "Install signed plugins on all hosts and checkers",
		keygenCommand(a), clusterInstallCommand(a),
		pinCommand(a, "rollback", "Return to the previous version of a cluster plugin, or to NAME@VERSION", forcePinHelp, func(name string) *donav1.ChangePluginPinRequest {
			return &donav1.ChangePluginPinRequest{Change: &donav1.ChangePluginPinRequest_Rollback{Rollback: name}}
		}),
		pinCommand(a, "remove", "Stop and delete a cluster plugin on every member", "remove it even if it is in use", func(name string) *donav1.ChangePluginPinRequest {
			return &donav1.ChangePluginPinRequest{Change: &donav1.ChangePluginPinRequest_Remove{Remove: name}}
		}))
	cmd.Example = "  dona plugin cluster install bin/my-check"
	cmd.Long = `The install, rollback and remove commands exit with 1 unless every member confirms the
change. Their default --timeout is five minutes.`
	return cmd
}

func keygenCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "keygen KEYFILE",
		Short: "Create a key for signing plugins",
		Long: `Write a new Ed25519 private key to KEYFILE and its public key to KEYFILE.pub. Set
plugins.signing_keys_file to the public key on each host and checker. No host is required.`,
		Args: cliapp.Args("KEYFILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			public, private, err := ed25519.GenerateKey(nil)
			if err == nil {
				err = signingkey.WritePrivate(args[0], private)
			}
			if err == nil {
				if err = signingkey.WritePublic(args[0]+".pub", public); err != nil {
					err = errors.Join(err, os.Remove(args[0]))
				}
			}
			if err != nil {
				return cliapp.Configf("cannot create the key: %v", err)
			}
			return a.PrintResult(map[string]string{"key_id": lock.KeyID(public), "private_key": args[0], "public_key": args[0] + ".pub"},
				render.Clean("created key "+lock.KeyID(public)+" in "+args[0]),
				render.Clean("To trust it, copy "+args[0]+".pub to each host and checker and set plugins.signing_keys_file."))
		},
	}
}

func pinCommand(a *cliapp.App, verb, short, forceHelp string, request func(name string) *donav1.ChangePluginPinRequest) *cobra.Command {
	var force bool
	cmd := &cobra.Command{Use: verb + " NAME [--force]", Short: short, Args: cliapp.Args("NAME")}
	cmd.RunE = a.RunWithHost(func(c *cliapp.Conn, args []string) error {
		req := request(args[0])
		req.Force = force
		c.SetDefaultTimeout(cmd, changeTimeout)
		return changePin(a, c, verb+" of "+args[0], req)
	})
	cmd.Flags().BoolVar(&force, "force", false, forceHelp)
	return cmd
}

// changePin prints each member's result, and fails unless all have confirmed the change.
func changePin(a *cliapp.App, c *cliapp.Conn, operation string, req *donav1.ChangePluginPinRequest) error {
	var reply *donav1.ChangePluginPinReply
	if err := a.Busy(operation, func() (err error) {
		reply, err = cliapp.Call(c, operation, donav1.NewClusterPluginsClient(c.GRPC).ChangePluginPin, req)
		return err
	}); err != nil {
		return err
	}
	p := reply.GetPlugin()
	for _, warning := range reply.GetWarnings() {
		a.Warnf("%s", render.Clean(warning))
	}
	pinned, _ := semver.Parse(p.GetVersion())
	if previous, ok := semver.Parse(p.GetPreviousVersion()); ok && req.GetInstall() != nil && pinned.Compare(&previous) < 0 {
		a.Warnf("this is a downgrade from %s", p.GetPreviousVersion())
	}
	outcome := fmt.Sprintf("%s/%s %s is pinned", p.GetKind(), p.GetName(), p.GetVersion())
	if !reply.GetApplied() {
		outcome = fmt.Sprintf("%s/%s %s was rejected and the pin is unchanged", p.GetKind(), p.GetName(), p.GetVersion())
	} else if p.GetVersion() == "" {
		outcome = p.GetName() + " is removed"
	}
	if err := a.Print(reply, func() []string {
		return append([]string{render.Clean(outcome)}, a.Style().PluginMembers(p.GetMembers())...)
	}); err != nil {
		return err
	}
	if !reply.GetApplied() {
		return a.FailAfterResultf("PLUGIN", "%s", render.Clean(outcome))
	}
	return requireAll(a, outcome+", but", p.GetMembers())
}

func requireAll(a *cliapp.App, prefix string, members []*donav1.PluginMember) error {
	var names []string
	for _, m := range members {
		if m.GetState() != donav1.PluginMember_STATE_OK {
			names = append(names, m.GetMember())
		}
	}
	if len(names) == 0 {
		return nil
	}
	return a.FailAfterResultf("PLUGIN", "%s", render.Clean(fmt.Sprintf("%s %d of %d members did not confirm it: %s", prefix, len(names), len(members), strings.Join(names, ", "))))
}
