package apply

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	"github.com/dodona-project/dodona/internal/text/yamldoc"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	maxProblems  = 1000
	maxDocuments = limits.Services + 1 // an export of every service also has the regions
)

// A document is one service in a file, or some regions, with the problems found in it so far.
type document struct {
	*spec
	file     string
	root     *yaml.Node
	regions  map[string]*region // nil for a service
	observed bool               // see observedKey
	problems []*donav1.FileProblem
}

// parse reads all files. One that is not valid YAML yields a document without a service.
func parse(files []*donav1.ServiceFile) (docs []*document, err error) {
	budget, resolved := yamldoc.NewBudget(), 0
	for _, f := range files {
		roots, p := yamldoc.ParseAll([]byte(f.Content), budget)
		if p == nil && len(roots) == 0 && !strings.Contains(f.Content, "#") { // probably truncated
			p = &yamldoc.Problem{Line: 1, Column: 1, Text: "is empty; expected service: NAME"}
		}
		if p != nil {
			docs = append(docs, &document{spec: newSpec(), problems: []*donav1.FileProblem{
				{File: f.Name, Line: uint32(p.Line), Column: uint32(p.Column), Message: p.Text},
			}})
		}
		if len(docs)+len(roots) > maxDocuments {
			return nil, refusal.Field("files", "have more than %d documents", maxDocuments)
		}
		if resolved += resolveRules(roots, f.ResolvedRules); resolved > maxResolved {
			return nil, refusal.Field("files", "use more than %d MiB of resolved rules", maxResolved>>20)
		}
		killSwitches, observed := markedKillSwitches(f.Content), observedTokens(f.Content)
		for _, root := range roots {
			d := readDocument(f.Name, root)
			d.killSwitches = append(d.killSwitches, killSwitches[root.Line]...)
			d.observed = d.variant != "" && observed[observedToken(d.service, d.variant)] // the parser omits its key
			docs = append(docs, d)
		}
	}
	if len(docs) == 0 {
		docs = append(docs, &document{spec: newSpec(), problems: []*donav1.FileProblem{
			{File: files[0].Name, Line: 1, Column: 1, Message: "no file defines a service; expected service: NAME"},
		}})
	}
	rejectDuplicates(docs)
	return docs, nil
}

func readDocument(file string, root *yaml.Node) *document {
	d := &document{spec: newSpec(), file: file, root: root}
	regions, _ := child(root, regionsKey)
	if service, _ := child(root, "service"); regions != nil && service == nil {
		d.readRegions()
		return d
	}
	d.inspect(false, d.codec().read)
	if d.rollout != nil && d.hold == nil {
		d.hold = new(true)
	} else if d.rollout.GetAuto() && !*d.hold {
		d.reportf([]string{"policy", "hold_new_variants"}, "must be true with rollout.auto")
	}
	return d
}

func rejectDuplicates(docs []*document) {
	first := map[string]string{}
	for _, d := range docs {
		claim := func(name string, keys ...string) {
			d.inspect(false, func(root strict.Value) {
				if v := locate(root, keys...); first[name] != "" {
					v.Refuse("%s is already defined at %s", name, first[name])
				} else {
					first[name] = fmt.Sprintf("%s:%d", d.file, v.Node().Line)
				}
			})
		}
		if d.service != "" {
			claim(d.service, "service")
		}
		for name := range d.regions {
			claim("region "+name, regionsKey, name)
		}
		for i, rule := range d.ingress {
			if rule != nil {
				claim(rule.Host+rule.PathPrefix, "ingress", strconv.Itoa(i))
			}
		}
	}
}

// inspect records the problems that look reports.
func (d *document) inspect(denied bool, look func(root strict.Value)) {
	for _, p := range strict.ReadNode(d.file, "", d.root, look) {
		line, column := p.Position()
		d.problems = append(d.problems, &donav1.FileProblem{
			File: d.file, Line: uint32(line), Column: uint32(column), Denied: denied,
			Message: strings.ToValidUTF8(strings.TrimPrefix(p.Key+": "+p.Text, ": "), "\ufffd"),
		})
	}
}

// report records a rejection as a problem of the setting at keys. It returns any other
// error, including a temporary one.
func (d *document) report(err error, keys ...string) error {
	if !isRejection(err) {
		return err
	}
	d.inspect(refusal.Is(err, refusal.Denied), func(root strict.Value) {
		v, missing := descend(root, keys)
		if len(missing) > 0 { // pruned or implied
			v = v.At(v.Node(), "."+strings.Join(missing, "."))
		}
		reject(v, err)
	})
	return nil
}

func (d *document) reportf(keys []string, format string, args ...any) {
	_ = d.report(refusal.New(refusal.Precondition, format, args...), keys...)
}

func isRejection(err error) bool {
	var r *refusal.Error
	return errors.As(err, &r) && r.Kind != refusal.Unavailable
}

func problemsOf(docs []*document) (all []*donav1.FileProblem) {
	for _, d := range docs {
		slices.SortStableFunc(d.problems, func(a, b *donav1.FileProblem) int {
			return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
		})
		all = append(all, d.problems...)
	}
	if len(all) > maxProblems {
		all[maxProblems].Message = fmt.Sprintf("%d more problems are not listed", len(all)-maxProblems)
		all = all[:maxProblems+1]
	}
	return all
}

// descend follows keys as far as they exist.
func descend(v strict.Value, keys []string) (_ strict.Value, missing []string) {
	for i, key := range keys {
		switch _, n := child(v.Node(), key); {
		case n == nil || yamldoc.IsNull(n):
			return v, keys[i:]
		case v.IsMapping():
			v = v.At(n, "."+key)
		default:
			v = v.At(n, "["+key+"]")
		}
	}
	return v, nil
}

func locate(v strict.Value, keys ...string) strict.Value {
	v, _ = descend(v, keys)
	return v
}

func has(v strict.Value, key string) bool { return locate(v, key).Node() != v.Node() }

// reject reports the validation error of an RPC request at the matching key below v.
func reject(v strict.Value, err error) {
	var r *refusal.Error
	if errors.As(err, &r) {
		rejectAt(v, fileKeys(r.Field), r.Text)
	} else if err != nil {
		v.Refuse("%v", err)
	}
}

func rejectAt(v strict.Value, keys []string, text string) {
	v, missing := descend(v, keys)
	v.Refuse("%s", strings.TrimSpace(lastKey(missing)+" "+fileTerms.Replace(text)))
}

// lastKey skips list indexes.
func lastKey(keys []string) string {
	for _, key := range slices.Backward(keys) {
		if _, err := strconv.Atoi(key); err != nil {
			return key
		}
	}
	return ""
}

var fileTerms = strings.NewReplacer("max_latency_ms", "max_latency", "max_error_percent", "max_error", "max_value", "max", "min_value", "min")

// renamed maps the fields of RPC requests to keys of the file. "" means the setting itself.
var renamed = map[string]string{
	"rule": "", "info": "", "targeting": "match", "prerequisites": "require", "default_variant": "default", "rollout_variant": "variant",
	"strategy": "plugin", "strategy_config": "config", "probe": "plugin", "probe_config": "config", "hold_new_variants": "",
	"basis_points": "percent", "interval_seconds": "interval", "initial_delay_seconds": "initial_delay", "after_promotion_seconds": "after_promotion",
	"no_max_value": "", "canary_variant": "", "stable_variant": "the stable variant",
}

func init() {
	for _, s := range limits.RolloutSettings(&donav1.StartRolloutRequest{}) {
		renamed[s.Field] = s.Key
	}
}

// fileKeys converts a field path such as rule.targeting[2].values.
func fileKeys(field string) (keys []string) {
	for key := range strings.FieldsFuncSeq(field, func(r rune) bool { return strings.ContainsRune(".[]/", r) }) {
		if name, ok := renamed[key]; ok {
			key = name
		}
		if key != "" {
			keys = append(keys, key)
		}
	}
	return keys
}
