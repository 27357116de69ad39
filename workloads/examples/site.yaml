# A site that stays in sync with a git repository: one container fetches the sources, one renders each as a page, and
# one serves the pages. All three share a volume. Set SOURCES to the URL of your own repository.
apiVersion: v1
kind: ConfigMap
metadata:
  name: site
data:
  generate.sh: |
    # Writes each page beside the live one and renames it, so that no reader sees half a page.
    mkdir -p /site/pages
    put() { cat >/site/new && mv /site/new "/site/pages/$1"; }
    while true; do
      version=$(cat /site/version 2>/dev/null)
      if [ -n "$version" ] && [ "$version" != "$(cat /site/pages/version.txt 2>/dev/null)" ]; then
        for text in /site/sources/*.txt; do
          page=$(basename "$text" .txt)
          { echo "<h1>$page</h1><pre>"; sed 's/&/\&amp;/g; s/</\&lt;/g' "$text"; echo "</pre>"; } | put "$page.html"
        done
        echo "$version" | put version.txt
        echo "made version $version"
      fi
      sleep 1
    done
---
apiVersion: v1
kind: Pod
metadata:
  name: site
  labels:
    app: site
spec:
  terminationGracePeriodSeconds: 5
  volumes:
    - name: site
      emptyDir:
        sizeLimit: 100Mi
    - name: scripts
      configMap:
        name: site
  initContainers:
    - name: clone
      image: alpine/git:2
      args: [clone, --quiet, $(SOURCES), /site/sources]
      env: &sources
        - name: SOURCES
          value: git://git.example.com/site
      volumeMounts:
        - name: site
          mountPath: /site
  containers:
    - name: fetch
      image: alpine/git:2
      command: [sh, -c]
      args:
        - |
          cd /site/sources
          while true; do
            git rev-parse HEAD >/site/version
            sleep 2
            git pull --quiet
          done
      env: *sources
      volumeMounts:
        - name: site
          mountPath: /site
    - name: generate
      image: busybox:1
      command: [sh, /scripts/generate.sh]
      volumeMounts:
        - name: site
          mountPath: /site
        - name: scripts
          mountPath: /scripts
          readOnly: true
    - name: serve
      image: busybox:1
      command: [httpd, -f, -p, "8080", -h, /pages]
      ports:
        - name: http
          containerPort: 8080
      readinessProbe:
        httpGet:
          path: /version.txt
          port: http
        periodSeconds: 1
      volumeMounts:
        - name: site
          subPath: pages
          mountPath: /pages
          readOnly: true
