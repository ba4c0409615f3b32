package httpjson

import (
	"cmp"
	"fmt"
	"strings"
)

// reportedError returns the error that an object reports in one of the common fields, or "".
// The field that the path reads is data, whatever its name.
func reportedError(object map[string]any, read string) string {
	for _, field := range []string{"error", "errors"} {
		if text := message(object[field]); text != "" && field != read {
			return text
		}
	}
	if hasErrorStatus(object) || object["success"] == false && read != "success" {
		return cmp.Or(message(object), "no details")
	}
	return ""
}

func hasErrorStatus(v any) bool {
	object, _ := v.(map[string]any)
	status, _ := object["status"].(string)
	return strings.EqualFold(status, "error")
}

// message finds the text of an error. A number is a count of errors, not a report of one.
func message(v any) string {
	switch v := v.(type) {
	case bool:
		if v {
			return "no details"
		}
	case string:
		if _, err := number(v); err != nil {
			return v
		}
	case []any:
		if len(v) > 0 {
			return message(v[0])
		}
	case map[string]any:
		for _, field := range []string{"message", "Message", "reason", "detail", "error", "errors"} {
			if text := message(v[field]); text != "" {
				return text
			}
		}
		if code := v["code"]; code != nil {
			return fmt.Sprint("code ", code)
		}
	}
	return ""
}
