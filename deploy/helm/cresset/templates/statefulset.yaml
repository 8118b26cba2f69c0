{{- include "cresset.checks" . }}
{{- $name := include "cresset.name" . }}
{{- $secrets := include "cresset.secrets" . | fromYaml }}
{{- $hasStandbys := gt (int .Values.replicas) 1 }}
# Unlike a Deployment, a StatefulSet replaces a pod only when the old one is gone.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "cresset.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ int .Values.replicas }}
  # A standby is never ready, so nothing may wait for one. Releases must not mix either: the operator deletes all pods at once.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ $hasStandbys | ternary "OnDelete" "RollingUpdate" }}
  selector:
    matchLabels: {{- include "cresset.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "cresset.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: hub
        checksum/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The hub drains its requests for up to 15 seconds, and then closes its store.
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        {{- with .Values.userId }}
        runAsUser: {{ int . }}
        runAsGroup: {{ int . }}
        fsGroup: {{ int . }}
        {{- end }}
        # By default each start would open all files to the group, and the hub refuses such key files.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if $hasStandbys }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "cresset.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: hub
          {{- include "cresset.container" . | nindent 10 }}
          # In memory, so that a recovery key reaches no disk of the cluster.
          workingDir: /tmp
          {{- if .Values.maintenance }}
          command: [bash, -c, 'trap "exit 0" TERM; echo "Maintenance: the hub is not running."; sleep infinity & wait']
          {{- else }}
          command:
            - bash
            - /etc/cresset/run-hub
            {{- range list .Values.api.tlsSecret .Values.console.tlsSecret | compact | uniq }}
            {{- if not (has . $.Values.secrets) }}
            - {{ quote . }}
            {{- end }}
            {{- end }}
          # The page is not served while the token opens.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 180
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Only the writer answers here. /readyz would keep other hubs away until the hub signs, for which it needs them.
          readinessProbe:
            httpGet: {path: /health/ready, port: api, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          {{- end }}
          ports:
            {{- range $listener, $port := include "cresset.listeners" . | fromYaml }}
            - {name: {{ $listener }}, containerPort: {{ $port }}}
            {{- end }}
            - {name: metrics, containerPort: 9464}
          {{- if or .Values.keys.pinSecret .Values.extraEnv }}
          env:
            {{- with .Values.keys.pinSecret }}
            - {name: CREDENTIALS_DIRECTORY, value: /run/secrets/{{ . }}}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/cresset, readOnly: true}
            - {name: control, mountPath: /run/cresset}
            - {name: tmp, mountPath: /tmp}
            - {name: data, mountPath: /var/lib/cresset}
            - {name: fence, mountPath: /var/lib/cresset-fence}
            - {name: shared, mountPath: /var/lib/cresset-shared}
            - {name: backups, mountPath: /var/backups/cresset}
            {{- range $index, $secret := keys $secrets | sortAlpha }}
            - {name: secret-{{ $index }}, mountPath: /run/secrets/{{ $secret }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- if and .Values.backup.everyHours (not .Values.maintenance) }}
        - name: backup
          {{- include "cresset.container" . | nindent 10 }}
          workingDir: /
          command: [bash, /etc/cresset/back-up, /var/backups/cresset/{{ .Values.backup.directory }}, "{{ int .Values.backup.everyHours }}"{{ with .Values.backup.keepDays }}, "--keep={{ int . }}d"{{ end }}]
          # The hub does the work.
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: config, mountPath: /etc/cresset, readOnly: true}
            - {name: control, mountPath: /run/cresset}
            - {name: backups, mountPath: /var/backups/cresset}
        {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: control
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 256Mi}
        {{- range $volume, $claim := pick .Values.volumes "shared" "backups" }}
        - name: {{ $volume }}
          persistentVolumeClaim:
            claimName: {{ $claim.existingClaim | default (printf "%s-%s" $volume $name) | quote }}
        {{- end }}
        {{- range $index, $secret := keys $secrets | sortAlpha }}
        - name: secret-{{ $index }}
          secret:
            secretName: {{ quote $secret }}
            defaultMode: 288 # 0440
            {{- with get $secrets $secret }}
            items:
              {{- range . }}
              - {key: {{ . }}, path: {{ . }}}
              {{- end }}
            {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    {{- range $volume, $claim := pick .Values.volumes "data" "fence" }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: {{ $volume }}}
      spec: {{- include "cresset.claim" $claim | nindent 8 }}
    {{- end }}
