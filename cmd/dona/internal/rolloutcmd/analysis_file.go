package rolloutcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// read loads the checks of --analysis-file.
func (q *queryFlags) read(a *cliapp.App) ([]*donav1.AnalysisQuery, error) {
	if q.file == "" {
		return nil, nil
	}
	raw, err := a.ReadInput(q.file)
	if err != nil {
		return nil, cliapp.Configf("--analysis-file: %v", err)
	}
	queries, err := parseAnalysis(raw)
	if err != nil {
		return nil, cliapp.Configf("--analysis-file %s: %s", q.file, cliapp.OneLine(err))
	}
	return queries, nil
}

// parseAnalysis reads JSON. A bound applies if its key is present.
func parseAnalysis(raw []byte) ([]*donav1.AnalysisQuery, error) {
	if raw = bytes.TrimSpace(raw); bytes.HasPrefix(raw, []byte("[")) {
		raw = slices.Concat([]byte(`{"analysis":`), raw, []byte("}"))
	}
	var file donav1.StartRolloutRequest
	if err := protojson.Unmarshal(raw, &file); err != nil {
		return nil, fmt.Errorf(`%w: expected a JSON array of dona.v1.AnalysisQuery, or an object with that array under "analysis"`, err)
	}
	if len(file.Analysis) == 0 {
		return nil, errors.New(`no check found under "analysis"`)
	}
	var top map[string]json.RawMessage
	var keys []map[string]any
	if err := errors.Join(json.Unmarshal(raw, &top), json.Unmarshal(top["analysis"], &keys)); err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(top)) {
		if key != "analysis" && key != "service" {
			return nil, fmt.Errorf("%s has no effect in this file: use the command's flag instead", limits.Quote(key))
		}
	}
	for i, q := range file.Analysis {
		has := func(snake, camel string) bool { return keys[i][snake] != nil || keys[i][camel] != nil }
		// An explicit has_min_value or no_max_value wins, as in a file that lists every field.
		if has("min_value", "minValue") && (q.MinValue != 0 || !has("has_min_value", "hasMinValue")) {
			q.HasMinValue = true
			q.NoMaxValue = q.NoMaxValue || !has("max_value", "maxValue") && !has("no_max_value", "noMaxValue")
		}
	}
	return file.Analysis, nil
}
