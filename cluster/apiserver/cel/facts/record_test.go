// Records the results of Kubernetes' CEL environment. record.py builds it with upstream's own tests.
package cel

import (
	"encoding/json"
	celgo "github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/types"
	"go/ast"
	"go/parser"
	"go/token"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/model"
	"k8s.io/apimachinery/pkg/util/version"
	apicel "k8s.io/apiserver/pkg/cel"
	"k8s.io/apiserver/pkg/cel/environment"
	"os"
	"strconv"
	"strings"
	"testing"
)

var out, _ = os.Create("answers.jsonl")

// record writes the result of one expression. Without a value for a schema, it only compiles and estimates.
func record(s *schema.Structural, obj interface{}, expr string) {
	row := map[string]interface{}{"expr": expr}
	defer func() {
		if recover() != nil {
			return
		}
		b, e := json.Marshal(row)
		if e == nil {
			out.Write(append(b, '\n'))
		}
	}()
	set := environment.MustBaseEnvSet(version.MajorMinor(1, 35))
	d := apicel.DynType
	vars := map[string]interface{}{}
	if s != nil {
		row["schema"] = s.ToKubeOpenAPI()
		row["self"] = obj
		d = model.SchemaDeclType(s, false).MaybeAssignTypeName("selfType")
		var err error
		set, err = set.Extend(environment.VersionedOptions{IntroducedVersion: version.MajorMinor(1, 0), EnvOptions: []celgo.EnvOption{celgo.Variable("self", d.CelType())}, DeclTypes: []*apicel.DeclType{d}})
		if err != nil {
			panic(err)
		}
		if obj != nil {
			vars["self"] = UnstructuredToVal(obj, s)
		}
	}
	env := set.StoredExpressionsEnv()
	a, iss := env.Compile(expr)
	if iss != nil && iss.Err() != nil {
		row["invalid"] = iss.String()
		return
	}
	p, err := env.Program(a, celgo.CostLimit(1000000), celgo.CostTracking(newCostEstimator(d)))
	if err != nil {
		row["invalid"] = err.Error()
		return
	}
	c, _ := env.EstimateCost(a, newCostEstimator(d))
	row["estimate"] = c.Max
	if s != nil && obj == nil {
		return
	}
	v, det, err := p.Eval(vars)
	row["cost"] = *det.ActualCost()
	if err != nil {
		row["error"] = err.Error()
		return
	}
	switch v := v.(type) {
	case types.Bool:
		row["result"] = bool(v)
	case types.String:
		row["result"] = string(v)
	default:
		row["type"] = v.Type().TypeName()
	}
}

// TestFiles records the lines of text files, and the expressions in the tables of Go tests.
func TestFiles(t *testing.T) {
	for _, f := range strings.Split(os.Getenv("FILES"), string(os.PathListSeparator)) {
		if !strings.HasSuffix(f, ".go") {
			b, _ := os.ReadFile(f)
			for _, l := range strings.Split(string(b), "\n") {
				if l != "" {
					record(nil, nil, l)
				}
			}
			continue
		}
		n, err := parser.ParseFile(token.NewFileSet(), f, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(n, func(n ast.Node) bool {
			if c, ok := n.(*ast.CompositeLit); ok {
				m := map[string]string{}
				for _, e := range c.Elts {
					if kv, ok := e.(*ast.KeyValueExpr); ok {
						k, ok := kv.Key.(*ast.Ident)
						v, ok2 := kv.Value.(*ast.BasicLit)
						if ok && ok2 {
							m[k.Name], _ = strconv.Unquote(v.Value)
						}
					}
				}
				if m["expr"] != "" {
					record(nil, nil, m["expr"])
				}
				if m["format"] != "" {
					record(nil, nil, strconv.Quote(m["format"])+".format(["+m["formatArgs"]+"])")
				}
			}
			return true
		})
	}
}
