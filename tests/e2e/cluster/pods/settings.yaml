apiVersion: v1
kind: ConfigMap
metadata: {name: conf}
data: {mode: fast, "file.txt": "one\n"}
---
apiVersion: v1
kind: Secret
metadata: {name: key}
stringData: {password: s3cret}
---
apiVersion: v1
kind: Pod
metadata:
  name: facts
  labels: {app: facts}
  annotations: {note: say "hi"}
spec:
  hostname: box
  subdomain: boxes
  restartPolicy: Never
  shareProcessNamespace: true
  securityContext: {runAsUser: 1000, runAsGroup: 3000, fsGroup: 2000, supplementalGroups: [4000]}
  hostAliases: [{ip: 192.0.2.9, hostnames: [old.example, older.example]}]
  dnsConfig: {searches: [example.com], options: [{name: ndots, value: "2"}]}
  containers:
  - name: main
    image: example/busybox:1
    resources: {requests: {cpu: 100m, memory: 16Mi}, limits: {cpu: 500m, memory: 32Mi}}
    securityContext: {readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
    env:
    - {name: MODE, valueFrom: {configMapKeyRef: {name: conf, key: mode}}}
    - {name: PASSWORD, valueFrom: {secretKeyRef: {name: key, key: password}}}
    - {name: NONE, valueFrom: {secretKeyRef: {name: nobody, key: k, optional: true}}}
    - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
    - {name: LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
    - {name: CPU, valueFrom: {resourceFieldRef: {resource: requests.cpu, divisor: 1m}}}
    - {name: ALL, value: "$(POD)/$(MODE) $$(POD) $(NOPE)"}
    envFrom:
    - {configMapRef: {name: conf}, prefix: C_}
    - {secretRef: {name: nobody, optional: true}}
    args: ["said:$(ALL)"]
    command:
    - sh
    - -c
    - |
      echo "$0"
      echo "settings: $MODE $PASSWORD ${NONE-none} $C_mode"
      echo "resources: $LIMIT MiB, $CPU m"
      echo "user: $(id -u):$(id -g) $(id -G)"
      echo "names: $(hostname) $(hostname -f)"
      test "$IP" = "$(hostname -i)" && test -n "$NODE" || echo "not $IP on $NODE"
      grep older /etc/hosts
      grep -v nameserver /etc/resolv.conf
      echo "config map: $(ls /conf) $(cat /conf/file.txt /one.txt)"
      echo "secret: $(stat -L -c '%a %u:%g' /secret/deep/pw) $(cat /secret/deep/pw)"
      echo "projected: $(ls /all)"
      cat /all/labels; echo; cat /all/notes; echo; cat /all/limit; echo
      touch /root/x /conf/x 2>&1
      echo "disk: $(stat -c '%a %u:%g' /disk)"
      echo shared > /part/file; echo "part: $(cat /disk/x/facts/file)"
      echo "memory: $(df -k /memory | awk 'END { print $2 }') KiB"
      stat -c 'mode in memory: %a %u:%g' /memory /memory-part
      grep CapEff /proc/self/status
      cat /host/ostype
      echo done > /dev/termination-log
    volumeMounts:
    - {name: conf, mountPath: /conf}
    - {name: conf, mountPath: /one.txt, subPath: file.txt}
    - {name: secret, mountPath: /secret}
    - {name: all, mountPath: /all}
    - {name: disk, mountPath: /disk}
    - {name: disk, mountPath: /part, subPathExpr: "x/$(POD)"}
    - {name: memory, mountPath: /memory}
    - {name: memory, mountPath: /memory-part, subPath: s}
    - {name: host, mountPath: /host, readOnly: true}
  volumes:
  - {name: conf, configMap: {name: conf}}
  - {name: secret, secret: {secretName: key, defaultMode: 0400, items: [{key: password, path: deep/pw}]}}
  - name: all
    projected:
      sources:
      - {configMap: {name: conf, items: [{key: mode, path: mode}]}}
      - {secret: {name: key}}
      - downwardAPI:
          items:
          - {path: labels, fieldRef: {fieldPath: metadata.labels}}
          - {path: notes, fieldRef: {fieldPath: "metadata.annotations['note']"}}
          - {path: limit, resourceFieldRef: {containerName: main, resource: limits.memory}}
      - {serviceAccountToken: {path: token, audience: vault}}
  - {name: disk, emptyDir: {}}
  - {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
  - {name: host, hostPath: {path: /proc/sys/kernel, type: Directory}}
