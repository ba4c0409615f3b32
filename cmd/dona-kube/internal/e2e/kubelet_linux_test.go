package e2e

import "testing"

func TestKubelet(t *testing.T) {
	c := startNode(t)
	c.run("kubectl create namespace shop")
	c.write("values.yaml", c.guide("services"))
	c.run("helm install dodona " + c.artifact("dodona-*.tgz") + " -n dodona -f values.yaml --wait --timeout 2m")
	t.Log(c.run("kubectl get pods -A"))
}
