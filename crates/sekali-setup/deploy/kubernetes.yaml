# Two receivers in front of one PostgreSQL: kubectl apply -f kubernetes.yaml
#
# First create a Secret with the database URL and the webhook secrets:
#   kubectl create secret generic sekali --from-literal=DATABASE_URL=postgres://… --from-literal=STRIPE_WEBHOOK_SECRET=whsec_…
apiVersion: v1
kind: ConfigMap
metadata:
  name: sekali
data:
  sekali.toml: |
    [server]
    listen = "0.0.0.0:8686"
    internal_listen = "0.0.0.0:8687"

    [store]
    url = "env:DATABASE_URL"

    [[source]]
    id = "stripe"
    preset = "stripe"
    revision = 4
    secrets = ["env:STRIPE_WEBHOOK_SECRET"]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: sekali
spec:
  replicas: 2
  selector:
    matchLabels: {app: sekali}
  template:
    metadata:
      labels: {app: sekali}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8687"
    spec:
      # Longer than preStop and server.drain together.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: sekali
          # Replace with the name under which you pushed the image.
          image: sekali:latest
          args: [serve, --config, /config/sekali.toml]
          envFrom:
            - secretRef: {name: sekali}
          ports:
            - {name: webhooks, containerPort: 8686}
            - {name: internal, containerPort: 8687}
          # Sekali listens only after it has reached and migrated the database.
          startupProbe:
            httpGet: {path: /healthz, port: webhooks}
            periodSeconds: 2
            failureThreshold: 300
          readinessProbe:
            httpGet: {path: /readyz, port: webhooks}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /healthz, port: webhooks}
          # Keeps receiving until the Service has dropped this pod. Needs Kubernetes 1.30.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config}
      volumes:
        - name: config
          configMap: {name: sekali}
---
apiVersion: v1
kind: Service
metadata:
  name: sekali
spec:
  selector: {app: sekali}
  ports:
    - {name: webhooks, port: 80, targetPort: webhooks}
