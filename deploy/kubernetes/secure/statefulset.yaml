apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orrery
spec:
  template:
    spec:
      containers:
        - name: orrery
          env:
            - name: ORRERY_PASSWORD
              $patch: delete
            - name: ORRERY_ACL_FILE
              value: /etc/orrery/security/users.acl
            - name: ORRERY_TLS_CA
              value: /etc/orrery/security/ca.crt
            - name: ORRERY_TLS_CERT
              value: /etc/orrery/security/tls.crt
            - name: ORRERY_TLS_KEY
              value: /etc/orrery/security/tls.key
          startupProbe:
            httpGet: { scheme: HTTPS }
          livenessProbe:
            httpGet: { scheme: HTTPS }
          readinessProbe:
            httpGet: { scheme: HTTPS }
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - >-
                    sleep 5 && exec orrery-pre-stop --tls-ca /etc/orrery/security/ca.crt
                    --user admin --password-file /etc/orrery/security/admin.password
          volumeMounts:
            - { name: security, mountPath: /etc/orrery/security, readOnly: true }
      volumes:
        - name: security
          secret:
            secretName: orrery-security
            defaultMode: 288 # 0440
