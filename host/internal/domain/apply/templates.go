package apply

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// InvalidFiles is the error for files with problems.
type InvalidFiles []*donav1.FileProblem

func (InvalidFiles) Error() string { return "the files are invalid" }

// Templates returns the rollout that each service in files would start, for a dry run. The canary
// is the file's variant, and may be empty. The caller authorizes the results.
func (a *Applier) Templates(ctx context.Context, caller Caller, files []*donav1.ServiceFile) (specs []*donav1.StartRolloutRequest, err error) {
	r := &run{a, caller, &donav1.ApplyRequest{Files: files}, true}
	if err := checkRequest(r.request); err != nil {
		return nil, err
	}
	docs, err := parse(files)
	if err != nil {
		return nil, err
	}
	if problems := problemsOf(docs); len(problems) > 0 {
		return nil, InvalidFiles(problems)
	}
	for _, d := range slices.DeleteFunc(docs, func(d *document) bool { return d.service == "" }) {
		p := &plan{run: r, doc: d, result: &donav1.ServiceChanges{}}
		if err := caller.CheckService(d.service); err != nil {
			return nil, err
		}
		if err := a.Store.View(ctx, func(tx store.ReadTx) (err error) {
			p.base, err = r.load(tx, d.service)
			return err
		}); err != nil {
			return nil, err
		}
		stored, desired := p.base.spec(), *p.base.spec()
		p.rollout = p.resolveTemplate()
		desired.rollout = p.rollout
		p.compare(stored, &desired)
		req := proto.CloneOf(cmp.Or(p.template(stored), defaultTemplate()))
		if req.Service, req.Auto = d.service, false; !p.onlyObserved() {
			req.CanaryVariant = d.variant
		}
		specs = append(specs, req)
	}
	return specs, nil
}
