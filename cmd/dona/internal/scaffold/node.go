package scaffold

import "encoding/json"

const nodeExample = "examples/plugins/node-http/"

// nodeBuildTools check and bundle a plugin. None of them is required to run it.
var nodeBuildTools = map[string]string{"@types/node": "26.6.13", "esbuild": "0.28.2", "typescript": "7.1.2"}

// addNode adds a TypeScript package that shares the example's implementation of the protocol.
func (p *project) addNode() {
	p.render("main.ts", p.Kind+".ts.tmpl")
	p.addPackageJSON()
	p.render("tsconfig.json", "tsconfig.json.tmpl")
	p.render("Makefile", "Makefile.tmpl")
	p.render(".gitignore", "gitignore.tmpl")
	for _, name := range []string{"definition", "server", "certificate", "protocol", p.Kind} {
		p.add("dodona/"+name+".js", p.source(nodeExample+"dodona/"+name+".js"))
	}
	if p.Kind == "probe" {
		p.add("dodona/faults.js", p.source(nodeExample+"dodona/faults.js"))
		p.add("dodona/recheck.js", p.source(nodeExample+"dodona/recheck.js"))
	}
	for _, name := range []string{"build.js", "bundle.js", "files.js", "unpack.js"} {
		p.render("dodona/"+name, name)
	}
	p.addProtoSources()
}

// addPackageJSON takes the versions of the gRPC libraries from the example.
func (p *project) addPackageJSON() {
	var example struct{ Dependencies map[string]string }
	p.fail(json.Unmarshal(p.source(nodeExample+"package.json"), &example))
	text, err := json.MarshalIndent(struct {
		Name            string            `json:"name"`
		Private         bool              `json:"private"`
		Scripts         map[string]string `json:"scripts"`
		Dependencies    map[string]string `json:"dependencies"`
		DevDependencies map[string]string `json:"devDependencies"`
	}{
		Name:            p.Name,
		Private:         true,
		Scripts:         map[string]string{"build": "node dodona/build.js " + p.Kind + " bin/" + p.Name},
		Dependencies:    example.Dependencies,
		DevDependencies: nodeBuildTools,
	}, "", "  ")
	p.fail(err)
	p.add("package.json", append(text, '\n'))
}
