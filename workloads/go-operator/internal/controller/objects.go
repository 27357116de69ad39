package controller

import (
	"crypto/rand"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	appsv1ac "k8s.io/client-go/applyconfigurations/apps/v1"
	corev1ac "k8s.io/client-go/applyconfigurations/core/v1"
	metav1ac "k8s.io/client-go/applyconfigurations/meta/v1"

	seav1 "sea.example/database-operator/api/v1"
)

const (
	// No such image exists: the pods of a trial run no program.
	image       = "registry.example/database:1"
	port        = 5432
	logLevelKey = "LOG_LEVEL"
)

func passwordSecret(db *seav1.Database) *corev1.Secret {
	return &corev1.Secret{
		ObjectMeta: ownedBy(db, db.Name),
		Data:       map[string][]byte{"PASSWORD": []byte(rand.Text())},
	}
}

// schemaJob returns a Job that waits for the database and creates its tables.
func schemaJob(db *seav1.Database) *batchv1.Job {
	password := &corev1.SecretEnvSource{Name: db.Name}
	return &batchv1.Job{
		ObjectMeta: ownedBy(db, db.Name+"-schema"),
		Spec: batchv1.JobSpec{Template: corev1.PodTemplateSpec{Spec: corev1.PodSpec{
			RestartPolicy: corev1.RestartPolicyOnFailure,
			Containers: []corev1.Container{{
				Name:    "schema",
				Image:   image,
				Command: []string{"dbctl", "create-schema", db.Name},
				EnvFrom: []corev1.EnvFromSource{{SecretRef: password}},
			}},
		}}},
	}
}

func configMap(db *seav1.Database) *corev1ac.ConfigMapApplyConfiguration {
	return corev1ac.ConfigMap(db.Name, db.Namespace).
		WithOwnerReferences(owner(db)).
		WithData(map[string]string{logLevelKey: db.Spec.LogLevel})
}

func service(db *seav1.Database) *corev1ac.ServiceApplyConfiguration {
	return corev1ac.Service(db.Name, db.Namespace).
		WithOwnerReferences(owner(db)).
		WithSpec(corev1ac.ServiceSpec().
			WithClusterIP(corev1.ClusterIPNone).
			WithSelector(labels(db.Name)).
			WithPorts(corev1ac.ServicePort().WithPort(port)))
}

func statefulSet(db *seav1.Database) *appsv1ac.StatefulSetApplyConfiguration {
	container := corev1ac.Container().
		WithName("database").
		WithImage(image).
		WithEnvFrom(
			corev1ac.EnvFromSource().WithSecretRef(corev1ac.SecretEnvSource().WithName(db.Name)),
			corev1ac.EnvFromSource().WithConfigMapRef(corev1ac.ConfigMapEnvSource().WithName(db.Name))).
		WithVolumeMounts(corev1ac.VolumeMount().WithName("data").WithMountPath("/data"))
	claim := corev1ac.PersistentVolumeClaim("data", db.Namespace).
		WithSpec(corev1ac.PersistentVolumeClaimSpec().
			WithAccessModes(corev1.ReadWriteOnce).
			WithResources(corev1ac.VolumeResourceRequirements().
				WithRequests(corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")})))
	return appsv1ac.StatefulSet(db.Name, db.Namespace).
		WithOwnerReferences(owner(db)).
		WithSpec(appsv1ac.StatefulSetSpec().
			WithReplicas(db.Spec.Replicas).
			WithServiceName(db.Name).
			WithSelector(metav1ac.LabelSelector().WithMatchLabels(labels(db.Name))).
			WithTemplate(corev1ac.PodTemplateSpec().
				WithLabels(labels(db.Name)).
				WithSpec(corev1ac.PodSpec().WithContainers(container))).
			WithVolumeClaimTemplates(claim))
}

func labels(database string) map[string]string {
	return map[string]string{"sea.example/database": database}
}

func ownedBy(db *seav1.Database, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Name:            name,
		Namespace:       db.Namespace,
		Labels:          labels(db.Name),
		OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(db, seav1.GroupVersion.WithKind("Database"))},
	}
}

func owner(db *seav1.Database) *metav1ac.OwnerReferenceApplyConfiguration {
	return metav1ac.OwnerReference().
		WithAPIVersion(seav1.GroupVersion.String()).
		WithKind("Database").
		WithName(db.Name).
		WithUID(db.UID).
		WithController(true).
		WithBlockOwnerDeletion(true)
}
