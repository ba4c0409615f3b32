package flagcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// checkKey rejects a key that no flag can have, whose bucket would be meaningless.
func checkKey(key string) error {
	if service, ok := strings.CutPrefix(key, "@weights/"); ok {
		service, rollout, salted := strings.Cut(service, "/")
		if err := limits.Name(rollout); salted && err != nil {
			return cliapp.Usagef("invalid FLAG %s: rollout ID %v", limits.Quote(key), err)
		}
		if err := limits.Service(service); err != nil {
			return cliapp.Usagef("invalid FLAG %s: service %v", limits.Quote(key), err)
		}
		return nil
	}
	if err := limits.Name(key); err != nil {
		return cliapp.Usagef("FLAG %v; @weights/SERVICE is also accepted", err)
	}
	return nil
}

func bucketCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "bucket UNIT FLAG",
		Short:   "Compute a unit's bucket for a flag, offline",
		Example: "  dona bucket user-42 new-ui",
		Long: `Show the bucket of a unit (a targeting key such as a user, session or tenant) for a
flag, and the lowest rollout percentage that includes it. The bucket is computed
locally with the same code as the SDK. For the bucket used by variant weights, pass
@weights/SERVICE as FLAG, or @weights/SERVICE/ROLLOUT_ID during a reshuffled rollout.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if err := cliapp.Args("UNIT", "FLAG"+cliapp.Unchecked)(cmd, args); err != nil {
				return err
			}
			if err := bucket.CheckUnit(args[0]); err != nil {
				return cliapp.Usagef("UNIT: %v", err)
			}
			return checkKey(args[1])
		},
		RunE: func(_ *cobra.Command, args []string) error {
			unit, flag := args[0], args[1]
			n := bucket.Bucket(unit, flag)
			from, points := n/bucket.PerPercent+1, n+1
			if unit == "" {
				from, points = 100, bucket.Buckets
			}
			object := struct {
				Unit              string `json:"unit"`
				Flag              string `json:"flag"`
				Bucket            uint32 `json:"bucket"`
				InFromPercent     uint32 `json:"in_from_percent"`
				InFromBasisPoints uint32 `json:"in_from_basis_points"`
			}{unit, flag, n, from, points}
			return a.PrintResult(object,
				fmt.Sprintf("bucket %d of %d", n, uint32(bucket.Buckets)),
				fmt.Sprintf("%q is in the cohort of %s at %s and above", render.Clean(unit), render.Clean(flag), render.Percent(points)))
		},
	}
}
