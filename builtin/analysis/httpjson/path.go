package httpjson

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/dodona-project/dodona/sdk/shared/jsonpath"
	"github.com/dodona-project/dodona/sdk/shared/textfile"
)

// extract returns the number, or numeric string, at a path in a JSON document.
func extract(body []byte, path string) (float64, error) {
	keys, err := jsonpath.Parse(path)
	if err != nil {
		return 0, err
	}
	var v any
	if body, err = textfile.Decode(body); err != nil || json.Unmarshal(body, &v) != nil {
		return 0, errors.New("bad body: not JSON")
	}
	for _, key := range keys {
		if v, _ = jsonpath.Get(v, []string{key}); v == nil {
			return 0, fmt.Errorf("no data: nothing at %q in %s", key, path)
		}
	}
	if text, ok := v.(string); ok && json.Unmarshal([]byte(text), &v) != nil {
		v = nil
	}
	if number, ok := v.(float64); ok {
		return number, nil
	}
	return 0, fmt.Errorf("type: the value at %s is not a number", path)
}
