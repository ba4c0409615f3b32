package uncaught

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// readStructured counts an error that a JSON log has as an object, and reports whether there is one.
func (s *scanner) readStructured(line string) bool {
	start := strings.Index(line, `{"`)
	if start < 0 {
		return false
	}
	var t *trace
	switch record := line[start:]; {
	case strings.Contains(record, `"exc_type":`):
		t = structlogTrace(record)
	case strings.Contains(record, `{"class":"`) && strings.Contains(record, `"file":"`):
		t = monologTrace(record)
	}
	if t == nil {
		return false
	}
	s.finish()
	if e := t.result(); e != nil {
		s.found(e)
	}
	return true
}

// structlogTrace reads the output of dict_tracebacks, which starts with the last error of a chain.
func structlogTrace(line string) *trace {
	var record struct {
		Exception []struct {
			Type    string `json:"exc_type"`
			IsCause bool   `json:"is_cause"`
			Frames  []struct {
				Filename, Name string
				Lineno         int
			}
		}
	}
	if json.Unmarshal([]byte(line), &record) != nil || len(record.Exception) == 0 {
		return nil
	}
	t, wrapsCause := &trace{}, false
	for _, e := range slices.Backward(record.Exception) {
		t.hasOwnFrame = false
		for _, f := range e.Frames {
			if f.Filename != "" { // otherwise it stands for skipped frames
				t.addInner(newFrame(f.Filename, strconv.Itoa(f.Lineno), f.Name, pythonOwner(f.Filename)))
			}
		}
		t.setPythonType(e.Type, wrapsCause)
		wrapsCause = e.IsCause
	}
	return t
}

// monologTrace reads the output of JsonFormatter.
func monologTrace(line string) *trace {
	const errorLevel = 400 // Symfony logs each deprecation with an exception, at a lower level
	var record struct {
		Level   int
		Context map[string]json.RawMessage
	}
	if json.Unmarshal([]byte(line), &record) != nil || record.Level < errorLevel {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(record.Context)) {
		var e struct {
			Class, File string
			Trace       []string
		}
		if json.Unmarshal(record.Context[key], &e) != nil || e.Class == "" {
			continue
		}
		t := &trace{}
		t.setType(e.Class)
		for _, location := range append([]string{e.File}, e.Trace...) {
			if at := strings.LastIndex(location, ":"); at >= 0 {
				t.addOuter(newFrame(location[:at], location[at+1:], "", phpOwner(location)))
			}
		}
		if t.place.owner != 0 {
			return t
		}
	}
	return nil
}
