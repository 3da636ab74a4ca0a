apiVersion: v1
kind: Service
metadata: {{- include "dunlin.metadata" (list . "node") | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "dunlin.selector" (list . "node") | nindent 4 }}
  ports:
    - { name: quic, port: 7601, targetPort: quic, protocol: UDP }
    # Hooks and the dashboard ask single pods.
    - { name: admin, port: 9611, targetPort: admin, appProtocol: http }
---
# For hooks and KEDA, which need a node that is ready.
apiVersion: v1
kind: Service
metadata: {{- include "dunlin.metadata" (list . "admin") | nindent 2 }}
spec:
  selector: {{- include "dunlin.selector" (list . "node") | nindent 4 }}
  ports:
    - { name: admin, port: 9611, targetPort: admin, appProtocol: http }
