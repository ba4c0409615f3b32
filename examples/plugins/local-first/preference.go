package main

import (
	"cmp"
	"fmt"

	"github.com/expr-lang/expr"

	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// endpoint has the variables of an expression.
type endpoint struct {
	Zone   string            `expr:"zone"`
	Labels map[string]string `expr:"labels"`
}

// preferred returns the IDs of the candidates that are in the region and satisfy the expression.
func (c config) preferred(candidates []*pluginv1.Candidate) (map[string]bool, error) {
	// Without built-in functions such as now(), the same request always gets the same plan.
	program, err := expr.Compile(cmp.Or(c.Where, "true"), expr.Env(endpoint{}), expr.AsBool(), expr.DisableAllBuiltins())
	if err != nil {
		return nil, fmt.Errorf("where: %w", err)
	}
	ids := map[string]bool{}
	for _, x := range candidates {
		matches, err := expr.Run(program, endpoint{Zone: x.GetGroup(), Labels: x.GetLabels()})
		if err != nil {
			return nil, fmt.Errorf("where, for endpoint %s: %w", x.GetId(), err)
		}
		ids[x.GetId()] = x.GetRegion() == c.Region && matches == true
	}
	return ids, nil
}
