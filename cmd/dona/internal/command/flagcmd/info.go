package flagcmd

import (
	"cmp"
	"slices"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// writeOptions are the options that flag set and segment set share.
type writeOptions struct {
	review   review
	expected uint64
	reason   string
	info     donav1.FlagInfo
	changed  func(option string) bool
}

func (o *writeOptions) register(cmd *cobra.Command, s subject) {
	fl := cmd.Flags()
	o.changed = fl.Changed
	fl.Uint64Var(&o.expected, "expected-version", 0, "update only if the "+string(s)+" has this version")
	fl.StringVar(&o.info.Description, "description", "", "what the "+string(s)+" is for; up to 1,024 bytes")
	fl.StringVar(&o.info.Owner, "owner", "", "the responsible team or person; up to 256 bytes")
	if s == "flag" {
		fl.BoolVar(&o.info.ServerOnly, "server-only", false, "hide the flag from browsers, whose evaluator tokens lack --server-flags, and from other services that dona share set does not name")
	}
	reasonFlag(cmd, &o.reason)
}

func (o *writeOptions) setsInfo() bool {
	return slices.ContainsFunc([]string{"description", "owner", "server-only"}, o.changed)
}

// editedInfo applies the options to the stored FlagInfo. It returns nil if none changes it.
func (o *writeOptions) editedInfo(c *cliapp.Conn, service, key string) (*donav1.FlagInfo, error) {
	if !o.setsInfo() {
		return nil, nil
	}
	detail, err := flagDetail(c, "--description, --owner or --server-only", service, key)
	info := cmp.Or(detail.GetInfo(), &donav1.FlagInfo{})
	if o.changed("description") {
		info.Description = o.info.Description
	}
	if o.changed("owner") {
		info.Owner = o.info.Owner
	}
	if o.changed("server-only") {
		info.ServerOnly = o.info.ServerOnly
	}
	return info, err
}

// flagDetails returns none for a service that does not exist.
func flagDetails(c *cliapp.Conn, operation, service string) ([]*donav1.FlagDetail, error) {
	reply, err := cliapp.Call(c, operation, donav1.NewFlagsClient(c.GRPC).ListFlags, &donav1.ListFlagsRequest{Service: service})
	if cliapp.HasKind(err, "NOT_FOUND") {
		return nil, nil
	}
	return reply.GetFlags(), err
}

func flagDetail(c *cliapp.Conn, operation, service, key string) (*donav1.FlagDetail, error) {
	all, err := flagDetails(c, operation, service)
	if i := slices.IndexFunc(all, func(d *donav1.FlagDetail) bool { return d.Flag == key }); i >= 0 {
		return all[i], nil
	}
	return nil, err
}
